//! The other ways in which `psql` names a server: `host=db dbname=shop`, and parameters instead of parts of the URL.

use std::env;
use std::path::Path;

use percent_encoding::utf8_percent_encode;

use super::{COMPONENT, Scheme, Url, refuse, with_port};
use crate::failure::Failure;
use crate::input;

/// Whether the text begins like `host=db dbname=shop`.
pub(super) fn has_keywords(text: &str) -> bool {
    let name = text.split_once('=').map_or("", |(name, _)| name.trim_end());
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_')
}

/// Reads `name=value name='other value'`, where a backslash escapes the next character.
pub(super) fn keywords(text: &str) -> Result<Vec<(String, String)>, Failure> {
    let (mut found, mut rest) = (Vec::new(), text);
    while !rest.is_empty() {
        // A word without `=` may be the rest of a password, so it is not shown.
        let Some((name, after)) = rest.split_once('=').filter(|_| has_keywords(rest)) else {
            return refuse("has a word that is not name=value; write a value with spaces in single quotes");
        };
        let after = after.trim_start();
        let is_quoted = after.starts_with('\'');
        let mut chars = after[usize::from(is_quoted)..].chars();
        let mut value = String::new();
        loop {
            match chars.next() {
                Some('\\') => value.extend(chars.next()),
                Some('\'') if is_quoted => break,
                Some(char) if is_quoted || !char.is_ascii_whitespace() => value.push(char),
                None if is_quoted => return refuse("has a quote that is never closed; write \\' for a quote"),
                _ => break,
            }
        }
        found.push((name.trim_end().to_owned(), value));
        rest = chars.as_str().trim_start_matches(input::is_invisible);
    }
    Ok(found)
}

/// Sets the hosts and the database of `url`. `hosts` is that part of its text. As in `psql`, parameters replace the
/// parts of the URL.
pub(super) fn locate(url: &mut Url, hosts: &str) -> Result<(), Failure> {
    let mut take = |name| url.take(name).filter(|value| !value.is_empty());
    let (host, address, port, database) = (take("host"), take("hostaddr"), take("port"), take("dbname"));
    if let Some(database) = database {
        url.path = format!("/{}", utf8_percent_encode(&database, COMPONENT));
    }
    // The colons of an IPv6 address do not separate a port.
    let (written_host, written_port) = match hosts.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host, Some(port.to_owned())),
        _ => (hosts, None),
    };
    if address.is_some() && (host.is_some() || !written_host.is_empty()) {
        return refuse("has both a host and `hostaddr`, which hasp cannot keep apart; write only one of them");
    }
    let variable = |name| {
        env::var(name)
            .ok()
            .map(|value| input::clean(&value).to_owned())
            .filter(|value| written_host.is_empty() && !value.is_empty())
    };
    let port = port.or_else(|| variable("PGPORT").filter(|_| written_port.is_none()));
    if port.as_ref().is_some_and(|port| port.parse::<u16>().is_err()) {
        return refuse("has no port (one number up to 65535) in `port` or PGPORT; correct it");
    }
    let port = port.or(written_port).unwrap_or_default();
    let host = match host.or(address).or_else(|| variable("PGHOSTADDR")).or_else(|| variable("PGHOST")) {
        Some(host) => as_in_url(&host),
        None if written_host.is_empty() => as_in_url(socket_folder()),
        None => written_host.to_owned(),
    };
    let list = format!("{host}:{port}");
    url.hosts = list.split(',').map(|host| with_port(host, Scheme::Postgres)).collect::<Result<_, _>>()?;
    Ok(())
}

/// The name of a host, an address, or the folder of a socket.
fn as_in_url(host: &str) -> String {
    match host.trim_matches(['[', ']']) {
        address if address.parse::<std::net::Ipv6Addr>().is_ok() => format!("[{address}]"),
        _ => host.split(',').map(|host| utf8_percent_encode(host, COMPONENT).to_string()).collect::<Vec<_>>().join(","),
    }
}

/// Where the packages of the distributions, or else PostgreSQL's own build, keep the socket.
fn socket_folder() -> &'static str {
    const USUAL: &str = "/var/run/postgresql";

    if Path::new(USUAL).exists() { USUAL } else { "/tmp" }
}
