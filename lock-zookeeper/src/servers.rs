//! Parses the servers of a connect string, and explains why one cannot be read.

use std::fmt;
use std::net::SocketAddr;

/// `host:port,host:port/path`, as the client library reads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Servers {
    pub(crate) all: Vec<Server>,
    /// Empty, or with a slash at its beginning.
    pub(crate) chroot: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Server {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) is_tls: bool,
    /// Its part of the connect string, without the path.
    written: String,
}

const FORM: &str = "write it as host:port,host:port/path";

impl Servers {
    /// Parses a connect string, or explains what is wrong with it.
    pub(crate) fn parse(connect: &str) -> Result<Self, String> {
        const PORT: u16 = 2181;

        if connect.is_empty() {
            return Err(format!("the connect string is empty; {FORM}"));
        }
        let parts: Vec<_> = connect.split(',').collect();
        let mut chroot = String::new();
        let mut servers = Vec::with_capacity(parts.len());
        for (at, part) in parts.iter().enumerate() {
            let fault =
                |message: &str| format!("server {} of {} in the connect string {message}; {FORM}", at + 1, parts.len());
            let (part, is_tls) = match (part.strip_prefix("tcp://"), part.strip_prefix("tcp+tls://")) {
                (Some(part), _) => (part, false),
                (_, Some(part)) => (part, true),
                (None, None) => (*part, false),
            };
            if part.contains("://") {
                return Err(fault(
                    "is a URL, so pass it to `lock_any::connect`, or leave out the part before the host and replace \
                     its parameters by the options `with_prefix` and `with_naming`",
                ));
            }
            let (address, path) = part.split_once('/').map_or((part, None), |(address, path)| (address, Some(path)));
            if path.is_some() && at + 1 < parts.len() {
                return Err(fault("has a path, which belongs after the last server"));
            }
            if address.contains('@') {
                return Err(fault(
                    "has an `@`, so leave out user and password, and set them with `Connector::with_auth`",
                ));
            }
            let (host, port) = match address.rsplit_once(':') {
                Some((host, port)) if !address.ends_with(']') => (host, port),
                _ => (address, ""),
            };
            let host = host.trim_start_matches('[').trim_end_matches(']');
            if host.is_empty() {
                return Err(fault("has no host"));
            }
            let port = if port.is_empty() { Some(PORT) } else { port.parse().ok().filter(|&port: &u16| port > 0) };
            let port = port.ok_or_else(|| fault("has no port (a number from 1 to 65535) after its last `:`"))?;
            chroot = path.map_or_default(|path| format!("/{path}"));
            let written = parts[at][..parts[at].len() - chroot.len()].to_owned();
            servers.push(Server { host: host.to_owned(), port, is_tls, written });
        }
        Ok(Self { all: servers, chroot })
    }

    /// Whether the servers could belong to different ensembles.
    pub(crate) fn are_several(&self) -> bool {
        self.all.iter().any(|server| *server != self.all[0])
    }

    /// The chosen servers, with the same path.
    pub(crate) fn only(&self, is_chosen: impl Fn(&Server) -> bool) -> Self {
        Self { all: self.all.iter().filter(|server| is_chosen(server)).cloned().collect(), chroot: self.chroot.clone() }
    }

    pub(crate) fn connect_string(&self) -> String {
        let hosts: Vec<_> = self.all.iter().map(|server| &*server.written).collect();
        hosts.join(",") + &self.chroot
    }
}

impl Server {
    /// Puts one address of this server into the connect string, in place of its name.
    pub(crate) fn pin(&mut self, address: SocketAddr) {
        let scheme = self.written.split_inclusive("://").next().filter(|part| part.ends_with("://"));
        self.written = format!("{}{address}", scheme.unwrap_or_default());
    }
}

impl fmt::Display for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, server) in self.all.iter().enumerate() {
            let comma = if at == 0 { "" } else { ", " };
            write!(f, "{comma}{server}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, .. } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_an_unreadable_connect_string_says_what_to_write() {
        for (connect, message) in [
            ("", "is empty; write it as host:port"),
            ("zk1:2181,:", "server 2 of 2 in the connect string has no host; write it as host:port"),
            ("zk1:2181,,zk2:2181", "server 2 of 3 in the connect string has no host"),
            (":2181", "has no host"),
            ("/path", "has no host"),
            ("http://127.0.0.1:2181", "or leave out the part before the host"),
            ("redis://:hunter2@127.0.0.1", "is a URL"),
            ("app:hunter2@zk1:2181", "set them with `Connector::with_auth`"),
            ("zk1:port", "has no port (a number from 1 to 65535)"),
            ("zk1:0", "has no port"),
            ("zk1:65536", "has no port"),
            ("zk1:2181/a,zk2:2181", "server 1 of 2 in the connect string has a path, which belongs after the last"),
        ] {
            let fault = Servers::parse(connect).unwrap_err();
            assert!(fault.contains(message), "{connect}: {fault}");
            assert!(fault.matches("; ").count() == 1 && !fault.contains("hunter2"), "{fault}");
        }
    }
}
