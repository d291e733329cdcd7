use std::fmt;
use std::sync::Arc;

use redis::{Client, ConnectionAddr, ConnectionInfo, RedisError, RedisResult};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Address {
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl Address {
    /// `None` for a Unix socket.
    pub(crate) fn of(address: &ConnectionAddr) -> Option<Self> {
        match address {
            ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
                Some(Self { host: host.clone(), port: *port })
            }
            _ => None,
        }
    }

    /// The address to which a MOVED or ASK reply of this server redirects a request. A reply without a host means the
    /// same host.
    pub(crate) fn redirected(&self, error: &RedisError) -> Option<Self> {
        let (node, _slot) = error.redirect_node()?;
        let (host, port) = node.rsplit_once(':')?;
        let host = if host.is_empty() { &self.host } else { host };
        Some(Self { host: host.to_owned(), port: port.parse().ok()? })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// The name of the server at `address` in errors.
pub(crate) fn name(address: &ConnectionAddr) -> Arc<str> {
    Address::of(address).map_or_else(|| address.to_string(), |address| address.to_string()).into()
}

/// The name in errors for the server of the program's connection manager or pool. Neither type exposes its address, but
/// their `Debug` output contains it.
pub(crate) fn name_shown_by(client: &impl fmt::Debug, otherwise: &str) -> Arc<str> {
    let shown = format!("{client:?}");
    shown_address(&shown).as_deref().unwrap_or(otherwise).into()
}

fn shown_address(shown: &str) -> Option<String> {
    let (_, address) = shown.split_once("addr: ")?;
    let (kind, address) = address.split_once(['(', '{'])?;
    let address = address.trim_start().trim_start_matches("host: ").strip_prefix('"')?;
    let (host, rest) = address.split_once('"')?;
    if kind == "Unix" {
        return Some(host.to_owned());
    }
    let port = rest.trim_start_matches(", ").trim_start_matches("port: ");
    let port = port.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()?;
    Some(Address { host: host.to_owned(), port }.to_string())
}

/// A client for the server at `address`, with the other settings unchanged.
pub(crate) fn client_at(settings: &ConnectionInfo, address: &Address) -> RedisResult<Client> {
    let Address { host, port } = address.clone();
    let address = match settings.addr() {
        ConnectionAddr::TcpTls { insecure, tls_params, .. } => {
            ConnectionAddr::TcpTls { host, port, insecure: *insecure, tls_params: tls_params.clone() }
        }
        _ => ConnectionAddr::Tcp(host, port),
    };
    Client::open(settings.clone().set_addr(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_named_by_host_and_port_without_its_password() {
        for (url, expected) in [
            ("redis://user:hunter2@10.0.0.7", "10.0.0.7:6379"),
            ("redis://:hunter2@[::1]:7000/2", "[::1]:7000"),
            ("redis+unix:///tmp/redis.sock?pass=hunter2", "/tmp/redis.sock"),
            #[cfg(feature = "tls-no-provider")]
            ("rediss://:hunter2@redis.example", "redis.example:6379"),
        ] {
            let client = Client::open(url).unwrap();
            assert_eq!(&*name(client.get_connection_info().addr()), expected);
            // The client's `Debug` output, which may change with a new release.
            assert_eq!(&*name_shown_by(&client, "unknown"), expected);
        }
        assert_eq!(&*name_shown_by(&"nothing", "the server of the pool"), "the server of the pool");
    }
}
