//! The other ways in which `psql` names a server: `host=db dbname=shop`, and parameters instead of parts of the URL.

use std::env;
use std::path::Path;

use percent_encoding::utf8_percent_encode;

use super::{COMPONENT, Scheme, Url, refuse, with_port};
use crate::input;

/// Whether the text has the form `host=db dbname=shop`.
#[cfg(feature = "postgres")]
pub(super) fn has_keywords(text: &str) -> bool {
    lock_postgres::cli::has_keywords(text)
}

/// The names and values of the parameters in a text that [`has_keywords`].
#[cfg(feature = "postgres")]
pub(super) fn keywords(text: &str) -> Result<Vec<(String, String)>, String> {
    lock_postgres::cli::keywords(text).or_else(refuse)
}

/// Recognises the form, so that the error can name the missing feature.
#[cfg(not(feature = "postgres"))]
pub(super) fn has_keywords(text: &str) -> bool {
    text.split(' ').any(|word| word.starts_with("host=") || word.starts_with("dbname="))
}

#[cfg(not(feature = "postgres"))]
#[allow(clippy::unnecessary_wraps, reason = "it can fail with the feature")]
pub(super) fn keywords(_text: &str) -> Result<Vec<(String, String)>, String> {
    Ok(Vec::new())
}

/// Sets the hosts and the database of `url`, so that it names the same server in any environment. `hosts` is the list
/// of hosts as the user wrote it. As in `psql`, parameters replace the parts of the URL.
pub(super) fn locate(url: &mut Url, hosts: &str) -> Result<(), String> {
    let mut take = |name| url.take(name).filter(|value| !value.is_empty());
    let host = take("host");
    let mut address = take("hostaddr");
    let port = take("port");
    let database = take("dbname");
    if let Some(database) = database {
        url.path = format!("/{}", utf8_percent_encode(&database, COMPONENT));
    }
    // The colons of an IPv6 address do not separate a port.
    let written = hosts.split(',').map(|host| match host.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host.to_owned(), port),
        _ => (host.to_owned(), ""),
    });
    let (written_hosts, written_ports): (Vec<_>, Vec<_>) = written.unzip();
    let has_host = written_hosts != [""];
    if let Some(address) = address.take_if(|_| has_host || host.is_some()) {
        url.set("hostaddr", &address);
    }

    let port = port.or_else(|| variable("PGPORT").filter(|_| hosts.is_empty()));
    let ports = match &port {
        Some(list) if list.split(',').any(|port| !port.is_empty() && port.parse::<u16>().is_err()) => {
            return refuse("has an invalid port in `port` or PGPORT; write a number up to 65535");
        }
        Some(list) => list.split(',').collect(),
        None => written_ports,
    };
    let has_port = ports != [""];
    if !has_port && variable("PGPORT").is_some_and(|port| port != "5432") {
        tracing::warn!(
            "PGPORT has no effect on a URL with a host, so the locks are kept at port 5432, unlike with psql and \
             lock-postgres; write the port into the URL, the same for all clients"
        );
    }
    let of_variables = || variable("PGHOSTADDR").or_else(|| variable("PGHOST")).filter(|_| !has_host);
    let hosts = match host.or(address).or_else(of_variables) {
        Some(list) => list.split(',').map(as_in_url).collect(),
        None if has_host => written_hosts,
        None => vec![as_in_url(socket_directory())],
    };
    if ports.len() > 1 && ports.len() != hosts.len() {
        return refuse("has different numbers of ports and hosts; write one port, or one for each host");
    }
    let hosts = hosts.iter().zip(ports.iter().cycle());
    url.hosts =
        hosts.map(|(host, port)| with_port(&format!("{host}:{port}"), Scheme::Postgres)).collect::<Result<_, _>>()?;
    Ok(())
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().map(|value| input::clean(&value).to_owned()).filter(|value| !value.is_empty())
}

/// Encodes a host name, an IP address or the directory of a socket for a URL.
fn as_in_url(host: &str) -> String {
    match host.trim_matches(['[', ']']) {
        address if address.parse::<std::net::Ipv6Addr>().is_ok() => format!("[{address}]"),
        _ => utf8_percent_encode(host, COMPONENT).to_string(),
    }
}

/// The default directory of the socket: that of the distributions' packages, or else that of PostgreSQL's own build.
fn socket_directory() -> &'static str {
    const USUAL: &str = "/var/run/postgresql";

    if Path::new(USUAL).exists() { USUAL } else { "/tmp" }
}
