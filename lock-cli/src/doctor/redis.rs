//! The checks of Redis: one server, a cluster, a master under sentinels, and the nodes of a Redlock.

mod fences;
mod server;

use futures_util::future::{join_all, select_ok};
use lock_core::backend::{Backend, WakeUp};
use lock_redis::redis::{Client, ConnectionAddr, ErrorKind, RedisError, RedisResult, cmd};

use self::server::{Place, Server, connect};
use super::clock::SYNCHRONISED_MS;
use super::finding::{Finding, merged};
use crate::store::redis::{Access, Server as Address};

/// The strategies that can use one Redis, and what is special about each.
pub(super) const STRATEGIES: &[(&str, &str)] = &[
    ("redis-token", "fencing tokens grow, unless Redis loses its data and its clock goes back"),
    ("redis-reentrant", "as redis-token, and one owner can acquire a lock again"),
    ("redis-fair", "as redis-token, and waiters get the lock in the order of their arrival"),
];

pub(super) const REDLOCK_STRATEGIES: &[(&str, &str)] = &[
    ("redlock-fenced", "fencing tokens grow, unless nodes lose their data and their clocks differ"),
    ("redlock-plain", "there are no fencing tokens, so a late write of an earlier holder cannot be refused"),
];

pub(super) async fn check(address: &Address, backend: Option<&dyn Backend>, access: &Access) -> Vec<Finding> {
    let mut findings = match address {
        Address::At(url) => check_single(url, access).await,
        Address::Cluster(urls) => check_cluster(urls, access).await,
        Address::Under { sentinels, master } => check_sentinel(sentinels, master, access).await,
    };
    findings.push(backend.map_or_else(|| Finding::unchecked("wake-up", "there is no connection"), check_wake_up));
    findings
}

async fn check_single(url: &str, access: &Access) -> Vec<Finding> {
    let server = async { Server::ask(&Client::open(url)?, access).await };
    server.await.map_or_else(|error| vec![unreachable("this server", &error)], |server| server.findings(Place::Alone))
}

/// Checks each master of a cluster.
async fn check_cluster(urls: &[String], access: &Access) -> Vec<Finding> {
    match select_ok(urls.iter().map(|url| Box::pin(masters(url, access)))).await {
        Ok(((mut findings, masters), _others)) => {
            if masters.is_empty() {
                findings.extend(Server::unknown("the cluster names no master"));
            }
            findings.extend(check_each(&masters, Place::InCluster, access).await);
            findings
        }
        Err(error) => without_topology(&format!("CLUSTER NODES failed: {}", reason(&error))),
    }
}

/// The findings of a store whose masters are unknown.
fn without_topology(why: &str) -> Vec<Finding> {
    [Finding::unchecked("topology", why)].into_iter().chain(Server::unknown("the masters are unknown")).collect()
}

/// Asks a node for the masters of its cluster.
async fn masters(url: &str, access: &Access) -> RedisResult<(Vec<Finding>, Vec<Client>)> {
    let client = Client::open(url)?;
    let mut connection = connect(&client, access).await?;
    let nodes: String = cmd("CLUSTER").arg("NODES").query_async(&mut connection).await?;
    let (mut masters, mut replicas, mut failed, mut findings) = (Vec::new(), 0, Vec::new(), Vec::new());
    for node in nodes.lines() {
        // The id, the address, the flags, and from the ninth field on the slots.
        let fields: Vec<_> = node.split(' ').collect();
        let [_, address, flags, ..] = *fields else {
            findings.push(Finding::unchecked("topology", "a line of CLUSTER NODES is not understood"));
            continue;
        };
        let address = address.split('@').next().unwrap_or(address);
        let is = |wanted: [&str; 2]| flags.split(',').any(|flag| wanted.contains(&flag));
        let has_failed = is(["fail", "fail?"]);
        if has_failed {
            failed.push(address.to_owned());
        }
        if is(["slave", "replica"]) {
            replicas += usize::from(!has_failed);
        } else if fields.len() > 8 {
            // A master that has failed still has its slots, so it is checked, or reported as not checked.
            match client_at(&client, address) {
                Ok(master) => masters.push(master),
                Err(error) => findings.push(unreachable(address, &error)),
            }
        }
    }
    let found = format!("cluster, masters: {}, replicas: {replicas}", masters.len());
    let topology = if failed.is_empty() {
        Finding::ok("topology", found, "each lock is on one master, and has the guarantee of that server")
    } else {
        let meaning =
            format!("some nodes are down ({}), and locks on a master without a replica wait", failed.join(", "));
        Finding::note("topology", found, meaning).fix("start these nodes, or remove them from the cluster")
    };
    findings.insert(0, topology);
    Ok((findings, masters))
}

/// Checks the sentinels, and the master that they name.
async fn check_sentinel(sentinels: &[String], master: &str, access: &Access) -> Vec<Finding> {
    let settings = match Client::open(master) {
        Ok(settings) => settings,
        Err(error) => return vec![unreachable("the master", &error)],
    };
    let name = address_of(&settings).0;
    let answers = join_all(sentinels.iter().map(|url| ask_sentinel(url, &name, access))).await;
    let (named, silent): (Vec<_>, Vec<_>) = answers.into_iter().partition(Result::is_ok);
    let mut addresses: Vec<_> = named.into_iter().flatten().collect();
    let silent: Vec<_> = silent.into_iter().filter_map(Result::err).collect();
    if let ([], [error, ..]) = (&*addresses, &*silent) {
        return without_topology(&format!("no sentinel names the master: {}", reason(error)));
    }
    let found = format!("{} of {} sentinels answer", addresses.len(), sentinels.len());
    addresses.sort_unstable();
    addresses.dedup();
    let topology = if addresses.len() > 1 {
        let meaning =
            format!("they name different masters ({}), and each may grant the same lock", addresses.join(", "));
        let finding = Finding::danger("topology", found, meaning).unless("there are two masters");
        finding.fix("wait until the failover has ended, then check the network between the sentinels")
    } else if !silent.is_empty() || sentinels.len() < 3 {
        let meaning = "without a majority of the sentinels no replica takes over, and no lock can be acquired";
        Finding::note("topology", found, meaning).fix("name three sentinels that run on different machines")
    } else {
        Finding::ok("topology", found, "they agree on the master, and replace it if it is down")
    };
    let mut findings = vec![topology];
    findings.extend(silent.first().map(|error| unreachable("a sentinel", error)));
    for address in addresses {
        match client_at(&settings, &address) {
            Ok(client) => findings.extend(check_each(&[client], Place::UnderSentinel, access).await),
            Err(error) => findings.push(unreachable(&address, &error)),
        }
    }
    findings
}

async fn ask_sentinel(url: &str, master: &str, access: &Access) -> RedisResult<String> {
    let mut connection = connect(&Client::open(url)?, access).await?;
    let address: (String, u16) =
        cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg(master).query_async(&mut connection).await?;
    Ok(format!("{}:{}", address.0, address.1))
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
    let topology = match count {
        0..3 => {
            let meaning = "no node may fail, so this is no safer than one Redis";
            Finding::note("topology", found, meaning).fix("use three or five nodes")
        }
        _ if count % 2 == 0 => {
            let meaning = format!("{spare} may fail, as with one node less");
            Finding::note("topology", found, meaning).fix("use an odd number of nodes")
        }
        _ => Finding::ok("topology", found, format!("a majority decides, so {spare} may fail")),
    };
    let mut findings = vec![topology];
    findings.extend(check_each(&clients, Place::InRedlock, access).await);
    findings
}

/// Checks several servers at once.
async fn check_each(clients: &[Client], place: Place, access: &Access) -> Vec<Finding> {
    let asked =
        join_all(clients.iter().map(async |client| (address_of(client), Server::ask(client, access).await))).await;
    let clocks: Vec<_> =
        asked.iter().filter_map(|(_, server)| server.as_ref().ok()?.clock_ahead.clone().ok()).collect();
    let of_servers = asked.into_iter().map(|((host, port), server)| {
        let name = if port == 0 { host } else { format!("{host}:{port}") };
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
    Finding::unchecked("connection", format!("{what} cannot be reached: {}", reason(error))).fix("check its address")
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
    let host = if host.is_empty() { address_of(settings).0 } else { host.to_owned() };
    let address = match info.addr() {
        ConnectionAddr::TcpTls { insecure, tls_params, .. } => {
            ConnectionAddr::TcpTls { host, port, insecure: *insecure, tls_params: tls_params.clone() }
        }
        _ => ConnectionAddr::Tcp(host, port),
    };
    Client::open(info.clone().set_addr(address))
}

/// The host and the port, or the path of a socket and 0.
fn address_of(client: &Client) -> (String, u16) {
    match client.get_connection_info().addr() {
        ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => (host.clone(), *port),
        other => (other.to_string(), 0),
    }
}

/// Whether a release wakes the waiters.
fn check_wake_up(backend: &dyn Backend) -> Finding {
    if backend.guarantees().wake_up == WakeUp::Poll {
        let meaning = "waiters are not woken, so they ask again and again, and get a free lock a little later";
        let fix = "give this user the commands and channels of pub/sub: +@pubsub &hasp-released:* &hasp-granted:* \
                   &redisson_lock__channel:*";
        return Finding::note("wake-up", "by polling", meaning).fix(fix);
    }
    Finding::ok("wake-up", "by messages", "a release wakes the waiters at once")
}
