//! Which servers an address names.

use std::fmt;
use std::net::IpAddr;
use std::path::Path;

use sqlx::postgres::PgConnectOptions;

use super::parameters::Parameters;

const DEFAULT_PORT: u16 = 5432;

#[derive(Clone, Debug)]
pub(crate) struct Host {
    /// Where to connect: a name, an IP address, or the directory of a socket.
    pub(crate) target: String,
    /// The name for TLS and `.pgpass`. It differs from the target if that is a `hostaddr`.
    pub(crate) name: String,
    pub(crate) port: u16,
}

impl Host {
    pub(crate) fn is_socket(&self) -> bool {
        self.target.starts_with('/')
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_socket() { f.write_str(&self.target) } else { write!(f, "{}:{}", self.target, self.port) }
    }
}

pub(super) fn read(parameters: &Parameters, defaults: &PgConnectOptions) -> Result<Vec<Host>, String> {
    if parameters.written("hostaddr").is_some_and(|list| list.split(',').any(|one| one.parse::<IpAddr>().is_err())) {
        return Err("`hostaddr` is not an IP address".to_owned());
    }
    let host = parameters.value("host", "PGHOST");
    let address = parameters.value("hostaddr", "PGHOSTADDR");
    let of_psql = address.as_deref().or(host.as_deref()).unwrap_or_else(|| defaults.get_host());
    // Like sqlx, prefer a socket, then the last `host` or `hostaddr`, and only then an environment variable.
    let written = parameters.list.iter().filter(|(_, value)| !value.is_empty());
    let written = written.filter(|(name, _)| matches!(&**name, "host" | "hostaddr")).map(|(_, value)| &**value);
    let targets = written.max_by_key(|value| value.starts_with('/')).unwrap_or(of_psql);
    if targets != of_psql {
        tracing::warn!(
            "`host`, `hostaddr` or PGHOSTADDR would lead psql to a different address than the locks use ({targets}); \
             name the server only once, and in the same way for all clients"
        );
    }
    // If the client connects to a `hostaddr`, `host` still names the server for TLS and `.pgpass`.
    let hostnames = host.as_deref().filter(|host| targets == of_psql && !host.starts_with('/'));
    let names = split(hostnames.unwrap_or(targets));
    let targets = split(targets);
    let ports = ports(parameters)?;
    if ports.len() > 1 && ports.len() != targets.len() {
        return Err("there must be one port, or one for each host".to_owned());
    }
    if targets.contains(&"") {
        return Err("a host in the list is empty".to_owned());
    }
    let hosts = targets.iter().zip(ports.into_iter().cycle()).enumerate().map(|(at, (target, port))| {
        let name = names.get(at).unwrap_or(target);
        Host { target: (*target).to_owned(), name: (*name).to_owned(), port }
    });
    Ok(hosts.collect())
}

fn split(list: &str) -> Vec<&str> {
    // The directory of a socket may have a comma in its name.
    if list.starts_with('/') && Path::new(list).is_dir() {
        return vec![list];
    }
    list.split(',').map(|host| host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)).collect()
}

fn ports(parameters: &Parameters) -> Result<Vec<u16>, String> {
    let list = parameters.value("port", "PGPORT").unwrap_or_default();
    let ports = list.split(',').map(|port| if port.is_empty() { Ok(DEFAULT_PORT) } else { port.parse() });
    let has_one_host = !parameters.value("host", "PGHOST").is_some_and(|hosts| hosts.contains(','));
    match (ports.collect::<Result<Vec<_>, _>>(), parameters.written("port")) {
        // A list of ports in PGPORT is meant for a list of hosts.
        (Ok(ports), written) if written.is_some() || ports.len() == 1 || !has_one_host => Ok(ports),
        (_, Some(_)) => Err("a port is not a number up to 65535".to_owned()),
        (_, None) => {
            tracing::warn!("PGPORT is not a single number, so the locks use port {DEFAULT_PORT}; correct it");
            Ok(vec![DEFAULT_PORT])
        }
    }
}
