//! The checks of a Redis Cluster.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use futures_util::future::{join_all, select_ok};
use lock_any::store::redis::Access;
use lock_redis::redis::{Client, RedisResult, Value, cmd, from_redis_value};

use super::server::{Known, Place, Server, connect, setting};
use super::{check_each, client_at, reason, unreachable, without_topology};
use crate::doctor::failover::Failover;
use crate::doctor::finding::Finding;

const SLOTS: usize = 16_384;
/// In a line of CLUSTER NODES.
const FIELDS_BEFORE_SLOTS: usize = 8;
const NODE_TIMEOUT: &str = "cluster-node-timeout";
const DEFAULT_NODE_TIMEOUT: Duration = Duration::from_secs(15);
/// From the masters' agreement on a failure until a replica has their votes.
const ELECTION: Duration = Duration::from_secs(2);

/// Checks each master of a cluster.
pub(super) async fn check(urls: &[String], access: &Access) -> Vec<Finding> {
    match select_ok(urls.iter().map(|url| Box::pin(layout(url, access)))).await {
        Ok((Layout { mut findings, masters, replicas }, _others)) => {
            if masters.is_empty() {
                findings.extend(Server::unknown("the cluster names no master"));
            }
            let own = join_all(masters.iter().map(|master| MasterState::ask(master, access)));
            let (own, of_masters) = tokio::join!(own, check_each(&masters, Place::InCluster, access));
            findings.extend(open_slots(&own));
            findings.extend(of_masters);
            findings.extend(failover(own, access).filter(|_| replicas > 0));
            findings
        }
        Err(error) => without_topology(&format!("CLUSTER NODES failed: {}", reason(&error))),
    }
}

/// A cluster as one of its nodes sees it.
struct Layout {
    findings: Vec<Finding>,
    masters: Vec<Client>,
    /// How many are up.
    replicas: usize,
}

/// Asks a node for the masters of its cluster.
async fn layout(url: &str, access: &Access) -> RedisResult<Layout> {
    let client = Client::open(url)?;
    let mut connection = connect(&client, access).await?;
    let nodes: String = cmd("CLUSTER").arg("NODES").query_async(&mut connection).await?;
    // CLUSTER NODES has the addresses that the nodes use among themselves, which a certificate need not name.
    let slots: RedisResult<Vec<Vec<Value>>> = cmd("CLUSTER").arg("SLOTS").query_async(&mut connection).await;
    let endpoints: HashMap<_, _> = slots.iter().flatten().filter_map(|range| endpoint(range)).collect();
    let mut masters = Vec::new();
    let mut replicas = 0;
    let mut failed = Vec::new();
    let mut findings = Vec::new();
    let mut assigned = 0;
    for node in nodes.lines() {
        let fields: Vec<_> = node.split(' ').collect();
        let [id, address, flags, ..] = *fields else {
            findings.push(Finding::unchecked("topology", "a line of CLUSTER NODES is not understood"));
            continue;
        };
        let slot_ranges = fields.get(FIELDS_BEFORE_SLOTS..).unwrap_or_default();
        let address = address.split('@').next().unwrap_or(address);
        let is = |wanted: [&str; 2]| flags.split(',').any(|flag| wanted.contains(&flag));
        let has_failed = is(["fail", "fail?"]);
        if has_failed {
            failed.push(address.to_owned());
        }
        if is(["slave", "replica"]) {
            replicas += usize::from(!has_failed);
        } else if !slot_ranges.is_empty() {
            assigned += slot_ranges.iter().copied().filter_map(count_slots).sum::<usize>();
            // A master that has failed still has its slots, so it is checked, or reported as not checked.
            let address = endpoints.get(id).map_or(address, String::as_str);
            match client_at(&client, address) {
                Ok(master) => masters.push(master),
                Err(error) => findings.push(unreachable(address, &error)),
            }
        }
    }
    let found = format!("cluster, masters: {}, replicas: {replicas}", masters.len());
    let topology = if assigned < SLOTS {
        let meaning = format!("only {assigned} of {SLOTS} slots have a master, and the others can keep no locks");
        Finding::note("topology", found, meaning).fix("run `redis-cli --cluster fix HOST:PORT`")
    } else if failed.is_empty() {
        Finding::ok("topology", found, "each lock is on one master, and has the guarantee of that server")
    } else {
        let meaning =
            format!("some nodes are down ({}), and locks on a master without a replica wait", failed.join(", "));
        Finding::note("topology", found, meaning).fix("start these nodes, or remove them from the cluster")
    };
    findings.insert(0, topology);
    Ok(Layout { findings, masters, replicas })
}

/// The id of the master in one range of CLUSTER SLOTS, and the `host:port` at which the locks reach it. The host is
/// empty if they use that of the node that was asked.
fn endpoint(range: &[Value]) -> Option<(String, String)> {
    let [_first_slot, _last_slot, master, ..] = range else { return None };
    let host_port_and_id = master.as_sequence()?.get(..3)?.to_vec();
    let (host, port, id): (Option<String>, u16, String) = from_redis_value(Value::Array(host_port_and_id)).ok()?;
    Some((id, format!("{}:{port}", host.filter(|host| host != "?").unwrap_or_default())))
}

/// How many slots a field such as `0-5460` or `7` assigns. Returns `None` for a field in brackets, which names an open
/// slot: one that is being moved between masters.
fn count_slots(field: &str) -> Option<usize> {
    let (first, last) = field.split_once('-').unwrap_or((field, field));
    Some((first.parse::<u16>().ok()?..=last.parse().ok()?).len())
}

/// The state that each master reports only about itself.
struct MasterState {
    open_slots: Vec<u16>,
    node_timeout: Known<Duration>,
}

impl MasterState {
    async fn ask(master: &Client, access: &Access) -> RedisResult<Self> {
        let mut connection = connect(master, access).await?;
        let nodes: String = cmd("CLUSTER").arg("NODES").query_async(&mut connection).await?;
        // Written `[SLOT->-NODE]` or `[SLOT-<-NODE]`.
        let open = nodes.split_whitespace().filter_map(|field| {
            let (slot, _node) = field.strip_prefix('[')?.split_once('-')?;
            slot.parse().ok()
        });
        let node_timeout = setting(&mut connection, NODE_TIMEOUT).await.and_then(|millis| {
            millis.parse().map(Duration::from_millis).map_err(|_| format!("`{millis}` is not understood"))
        });
        Ok(Self { open_slots: open.collect(), node_timeout })
    }
}

/// Only a note, because each resharding opens slots for a moment.
fn open_slots(masters: &[RedisResult<MasterState>]) -> Option<Finding> {
    let open: BTreeSet<_> = masters.iter().flatten().flat_map(|master| &master.open_slots).collect();
    let found = format!("{} open, such as slot {}", open.len(), open.first()?);
    let meaning = "while a slot is being moved, its locks may be neither acquired nor renewed";
    Some(
        Finding::note("slots", found, meaning)
            .fix("if no resharding is running, run `redis-cli --cluster fix HOST:PORT`"),
    )
}

fn failover(masters: Vec<RedisResult<MasterState>>, access: &Access) -> Option<Finding> {
    // Up to half a timeout passes before the ping that times out, and another half before the masters agree.
    let after = |timeout: Duration| Failover::new(timeout * 2 + ELECTION, access.options().request_limit);
    let timeouts = masters.into_iter().map(|master| master.map_err(|error| reason(&error))?.node_timeout);
    Some(match timeouts.collect::<Known<Vec<_>>>() {
        Ok(timeouts) => {
            let longest = timeouts.into_iter().max()?;
            after(longest).finding(format!("{NODE_TIMEOUT} {}", longest.as_millis()))
        }
        Err(why) => after(DEFAULT_NODE_TIMEOUT).unreported(why, "the default cluster-node-timeout"),
    })
}
