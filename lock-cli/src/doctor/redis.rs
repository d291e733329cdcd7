//! The checks of Redis: one server, a cluster, a master under sentinels, and the nodes of a Redlock.

mod cluster;
mod fences;
mod sentinel;
mod server;

use futures_util::future::join_all;
use lock_any::store::redis::{Access, Server as Address};
use lock_core::backend::{Backend, WakeUp};
use lock_redis::redis::{Client, ConnectionAddr, ErrorKind, RedisError, RedisResult};

use self::server::{Place, Server};
use super::clock::SYNCHRONISED_MS;
use super::finding::{Finding, Strategy, merged};

/// The check of a server that cannot be reached.
const CONNECTION: &str = "connection";

/// The strategies that can use one Redis.
pub(super) const STRATEGIES: &[Strategy] = &[
    Strategy {
        name: "redis-token",
        special: "fencing tokens grow, unless Redis loses its data and its clock goes back",
    },
    Strategy { name: "redis-reentrant", special: "as redis-token, and one owner can acquire a lock again" },
    Strategy { name: "redis-fair", special: "as redis-token, and waiters get the lock in the order of their arrival" },
];

pub(super) const REDLOCK_STRATEGIES: &[Strategy] = &[
    Strategy {
        name: "redlock-fenced",
        special: "fencing tokens grow, unless nodes lose their data and their clocks differ",
    },
    Strategy {
        name: "redlock-plain",
        special: "there are no fencing tokens, so a late write of an earlier holder cannot be refused",
    },
];

pub(super) async fn check(address: &Address, backend: Option<&dyn Backend>, access: &Access) -> Vec<Finding> {
    let mut findings = match address {
        Address::At(url) => check_single(url, access).await,
        Address::Cluster(urls) => cluster::check(urls, access).await,
        Address::Under { sentinels, master } => sentinel::check(sentinels, master, access).await,
    };
    findings.push(backend.map_or_else(|| Finding::unchecked("wake-up", "there is no connection"), check_wake_up));
    findings
}

async fn check_single(url: &str, access: &Access) -> Vec<Finding> {
    let server = async { Server::ask(&Client::open(url)?, access).await };
    server.await.map_or_else(|error| vec![unreachable("this server", &error)], |server| server.findings(Place::Alone))
}

/// The findings of a store whose masters are unknown.
fn without_topology(why: &str) -> Vec<Finding> {
    [Finding::unchecked("topology", why)].into_iter().chain(Server::unknown("the masters are unknown")).collect()
}

/// Checks the nodes of a Redlock, and that their clocks agree.
pub(super) async fn check_redlock(urls: &[String], access: &Access) -> Vec<Finding> {
    let clients: RedisResult<Vec<_>> = urls.iter().map(|url| Client::open(url.as_str())).collect();
    let clients = match clients {
        Ok(clients) => clients,
        Err(error) => return vec![unreachable("a node", &error)],
    };
    let count = clients.len();
    let found = format!("{count} nodes");
    let spare = (count - 1) / 2;
    let mut findings = check_each(&clients, Place::InRedlock, access).await;
    let topology = match count {
        3.. if findings.iter().any(|finding| finding.check == CONNECTION) => {
            let meaning = format!("locks need {} of them, and some do not answer", count / 2 + 1);
            Finding::note("topology", found, meaning).fix("check these nodes")
        }
        0..3 => {
            let meaning = "no node may fail, so this is no safer than one Redis";
            Finding::note("topology", found, meaning).fix("use three or five nodes")
        }
        _ if count % 2 == 0 => {
            let meaning = format!("only {spare} may fail, the same as with one node fewer");
            Finding::note("topology", found, meaning).fix("use an odd number of nodes")
        }
        _ => Finding::ok("topology", found, format!("a majority decides, so {spare} may fail")),
    };
    findings.insert(0, topology);
    findings
}

/// Checks several servers at once.
async fn check_each(clients: &[Client], place: Place, access: &Access) -> Vec<Finding> {
    let asked = join_all(clients.iter().map(async |client| (name_of(client), Server::ask(client, access).await))).await;
    let clocks: Vec<_> =
        asked.iter().filter_map(|(_, server)| server.as_ref().ok()?.clock_ahead.clone().ok()).collect();
    let of_servers = asked.into_iter().map(|(name, server)| {
        let findings =
            server.map_or_else(|error| vec![unreachable("this server", &error)], |server| server.findings(place));
        (name, findings)
    });
    let mut findings = merged(of_servers.collect());
    let difference = clocks.iter().max().zip(clocks.iter().min()).map_or(0, |(most, least)| most - least);
    if place == Place::InRedlock && difference >= SYNCHRONISED_MS {
        let found = format!("they differ by {}s", difference / 1_000);
        let meaning = "if a node loses its data, fencing tokens may go back for that long";
        findings.push(Finding::note("clocks", found, meaning).fix("synchronise the nodes"));
    } else if place == Place::InRedlock && clocks.len() < clients.len() {
        findings.push(Finding::unchecked("clocks", "the time of some nodes is unknown"));
    }
    findings
}

fn unreachable(what: &str, error: &RedisError) -> Finding {
    Finding::unchecked(CONNECTION, format!("{what} cannot be reached: {}", reason(error))).fix("check its address")
}

/// The text of an error, without the parts that may quote the URL or a password.
fn reason(error: &RedisError) -> String {
    let message = error.to_string();
    [" - ", ", with args"]
        .iter()
        .fold(&*message, |message, rest| message.split(rest).next().unwrap_or(message))
        .to_owned()
}

/// A client with the same login for another server, which is `host:port`.
fn client_at(settings: &Client, address: &str) -> RedisResult<Client> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = parts.ok_or((ErrorKind::InvalidClientConfig, "its address is not understood"))?;
    let info = settings.get_connection_info();
    // A node that does not know its own address leaves the host out.
    let host = if host.is_empty() { host_of(settings) } else { host.to_owned() };
    let address = match info.addr() {
        ConnectionAddr::TcpTls { insecure, tls_params, .. } => {
            ConnectionAddr::TcpTls { host, port, insecure: *insecure, tls_params: tls_params.clone() }
        }
        _ => ConnectionAddr::Tcp(host, port),
    };
    Client::open(info.clone().set_addr(address))
}

/// The host, or the path of a socket.
fn host_of(client: &Client) -> String {
    match client.get_connection_info().addr() {
        ConnectionAddr::Tcp(host, _) | ConnectionAddr::TcpTls { host, .. } => host.clone(),
        socket => socket.to_string(),
    }
}

/// `host:port`, or the path of a socket. A port of 0 is left out.
fn name_of(client: &Client) -> String {
    match client.get_connection_info().addr() {
        ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } if *port != 0 => {
            format!("{host}:{port}")
        }
        _ => host_of(client),
    }
}

/// Whether a release wakes the waiters.
fn check_wake_up(backend: &dyn Backend) -> Finding {
    if backend.guarantees().wake_up == WakeUp::Poll {
        let meaning = "waiters are not woken, so they poll, and get a free lock a little later";
        let fix = "give this user the commands and channels of pub/sub: +@pubsub &hasp-released:* &hasp-granted:* \
                   &redisson_lock__channel:*";
        return Finding::note("wake-up", "by polling", meaning).fix(fix);
    }
    Finding::ok("wake-up", "by messages", "a release wakes the waiters at once")
}
