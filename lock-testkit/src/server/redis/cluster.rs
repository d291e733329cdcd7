use std::ops::Deref;
use std::time::Duration;
use std::{fmt, io, thread};

use lock_core::Moment;
use redis::RedisResult;

use super::nodes::{DOWN_AFTER, NEVER, logs, start_all};
use super::server::{RedisServer, RedisServerBuilder};
use crate::port::Port;
use crate::support::TEST_LIMIT;

/// The number of slots of a Redis Cluster.
const SLOTS: u16 = 16_384;

const MASTERS: u16 = 3;

/// A private Redis Cluster with three masters and one replica for each. All slots are assigned. The nodes are
/// [`RedisServer`]s, so a test can kill, stop and restart each of them. A restarted node rejoins the cluster.
///
/// Nodes 0 to 2 start as masters, each with a third of the slots. Nodes 3 to 5 are their replicas, in the same order.
/// If a master does not answer for 2 s, its replica takes over, unless that is
/// [turned off](RedisCluster::set_automatic_failover). It needs Redis 7 or later.
///
/// If it is dropped during a panic, such as a failed assertion, it prints the logs of the nodes.
///
/// # Examples
///
/// ```
/// use lock_testkit::RedisCluster;
///
/// let cluster = RedisCluster::start()?;
/// let slot = cluster.slot("a")?;
/// cluster[cluster.master_of(slot)?].command::<()>(&["SET", "a", "1"])?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct RedisCluster(Vec<RedisServer>);

impl RedisCluster {
    /// Starts all nodes at the same time. Returns when every node reports that the cluster is ok and every replica has
    /// its data, which takes about two seconds.
    ///
    /// # Errors
    ///
    /// As for [`RedisServer::start`]; `TimedOut` if the nodes do not agree within 60 s.
    pub fn start() -> io::Result<Self> {
        Self::builder().start()
    }

    /// Configures a cluster.
    pub fn builder() -> RedisClusterBuilder {
        RedisClusterBuilder(
            RedisServer::builder()
                .in_memory()
                .config("cluster-enabled", "yes")
                .config("cluster-node-timeout", DOWN_AFTER)
                .config("cluster-replica-validity-factor", "0")
                .config("repl-diskless-sync-delay", "0"),
        )
    }

    /// The URL of each node, with its password if it has one. If the nodes have TLS ports, these are the URLs of those
    /// ports.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        self.iter().map(RedisServer::client_url).collect()
    }

    /// The slot of a key.
    ///
    /// # Errors
    ///
    /// If no node answers.
    pub fn slot(&self, key: &str) -> RedisResult<u16> {
        self.ask(&["CLUSTER", "KEYSLOT", key])
    }

    /// The index of the node that is the master of a slot, according to the first node that answers.
    ///
    /// # Errors
    ///
    /// If no node answers, or no node has the slot.
    pub fn master_of(&self, slot: u16) -> RedisResult<usize> {
        let nodes: String = self.ask(&["CLUSTER", "NODES"])?;
        let master = nodes.lines().find(|line| has_slot(line, slot)).and_then(|line| line.split(' ').nth(1));
        let index =
            master.and_then(|master| self.iter().position(|node| master.starts_with(&format!("{}@", node.addr()))));
        Ok(index.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, format!("no node has slot {slot}")))?)
    }

    /// Moves a slot to another master, key by key, like `redis-cli --cluster reshard`. The slot stays usable. During
    /// the move, the old master answers ASK for keys that have already moved; afterwards it answers MOVED.
    ///
    /// Returns when every running node knows the new master, which takes about a second. If a replica took over without
    /// knowing it, it would not claim the slot, and the cluster would stay down.
    ///
    /// # Errors
    ///
    /// If a node refuses a command or does not answer; `TimedOut` if the nodes do not agree within 60 s.
    pub fn move_slot(&self, slot: u16, to: usize) -> RedisResult<()> {
        let from = self.master_of(slot)?;
        let source = &self[from];
        let target = &self[to];
        let source_id = id(source)?;
        let target_id = id(target)?;
        let number = slot;
        let slot = slot.to_string();
        target.command::<()>(&["CLUSTER", "SETSLOT", &slot, "IMPORTING", &source_id])?;
        source.command::<()>(&["CLUSTER", "SETSLOT", &slot, "MIGRATING", &target_id])?;
        loop {
            let keys: Vec<String> = source.command(&["CLUSTER", "GETKEYSINSLOT", &slot, "10"])?;
            if keys.is_empty() {
                break;
            }
            let port = target.peer_port().to_string();
            let mut migrate = vec!["MIGRATE", "127.0.0.1", &port, "", "0", "50000"];
            if let Some(password) = &target.password {
                migrate.extend(["AUTH", password]);
            }
            migrate.push("KEYS");
            migrate.extend(keys.iter().map(String::as_str));
            source.command::<()>(&migrate)?;
        }
        // The target comes first, so that the slot always has an owner.
        for node in [target, source] {
            node.command::<()>(&["CLUSTER", "SETSLOT", &slot, "NODE", &target_id])?;
        }
        self.settle("every node knows the slot's new master", |node| {
            let nodes = || node.command::<String>(&["CLUSTER", "NODES"]);
            Ok(!node.is_awake() || nodes()?.lines().any(|line| line.starts_with(&target_id) && has_slot(line, number)))
        })?;
        Ok(())
    }

    /// Sets whether a replica takes over if its master does not answer for 2 s; yes unless set. Turn it off if a test
    /// plans no such failure, because a busy machine can delay a master for so long. `CLUSTER FAILOVER` still works.
    ///
    /// It applies to the nodes that are running and not stopped, until they restart.
    ///
    /// # Errors
    ///
    /// If such a node does not answer.
    pub fn set_automatic_failover(&self, is_automatic: bool) -> RedisResult<()> {
        let set = ["CONFIG", "SET", "cluster-node-timeout", if is_automatic { DOWN_AFTER } else { NEVER }];
        self.iter().filter(|node| node.is_awake()).try_for_each(|node| node.command(&set))
    }

    /// Assigns the slots to the masters, connects the nodes, and assigns a replica to each master.
    fn assign(&self) -> RedisResult<()> {
        let (masters, replicas) = self.split_at(usize::from(MASTERS));
        for (number, master) in (0..).zip(masters) {
            let [first, next] = [number, number + 1].map(|number: u16| number * (SLOTS / MASTERS + 1));
            let last = next.min(SLOTS) - 1;
            master.command::<()>(&["CLUSTER", "ADDSLOTSRANGE", &first.to_string(), &last.to_string()])?;
        }
        // Each node gets its own epoch, so Redis has no collision to resolve. Resolving one could leave a replica with
        // the greatest epoch, which it would not raise for a takeover.
        for (epoch, node) in (1_u16..).zip(replicas.iter().chain(masters)) {
            node.command::<()>(&["CLUSTER", "SET-CONFIG-EPOCH", &epoch.to_string()])?;
        }
        self.meet()?;
        self.settle("every node knows every other", |node| {
            let nodes = node.command::<String>(&["CLUSTER", "NODES"])?;
            Ok(nodes.lines().filter(|line| !line.contains("handshake")).count() == self.len())
        })?;
        for (master, replica) in masters.iter().zip(replicas) {
            replica.command::<()>(&["CLUSTER", "REPLICATE", &id(master)?])?;
        }
        self.meet()?;
        self.settle("every replica has its master's data, and is known as a replica", |node| {
            let nodes = node.command::<String>(&["CLUSTER", "NODES"])?;
            let replication = node.command::<String>(&["INFO", "replication"])?;
            let linked = replication.contains("role:master") || replication.contains("master_link_status:up");
            Ok(linked && nodes.lines().filter(|line| line.contains("slave")).count() == replicas.len())
        })?;
        Ok(())
    }

    /// Makes each pair of nodes exchange their roles and slots now. Gossip would take seconds.
    fn meet(&self) -> RedisResult<()> {
        for (at, node) in self.iter().enumerate() {
            let (_, bus): (String, String) = node.command(&["CONFIG", "GET", "cluster-port"])?;
            for other in &self[..at] {
                other.command::<()>(&["CLUSTER", "MEET", "127.0.0.1", &node.peer_port().to_string(), &bus])?;
            }
        }
        Ok(())
    }

    /// Waits until `condition` is true on every node.
    fn settle(&self, what: &str, condition: impl Fn(&RedisServer) -> RedisResult<bool>) -> io::Result<()> {
        let deadline = Moment::now().saturating_add(TEST_LIMIT);
        for node in self.iter() {
            while !condition(node).map_err(io::Error::other)? {
                if deadline.remaining().is_zero() {
                    let message =
                        format!("expected within {TEST_LIMIT:?} that {what}; the log of {node:?}:\n{}", node.log()?);
                    return Err(io::Error::new(io::ErrorKind::TimedOut, message));
                }
                thread::sleep(Duration::from_millis(25));
            }
        }
        Ok(())
    }

    /// Sends a command to each node until one answers. It skips stopped nodes, because each would take a minute to
    /// time out.
    fn ask<T: redis::FromRedisValue>(&self, arguments: &[&str]) -> RedisResult<T> {
        let mut last = None;
        for node in self.iter().filter(|node| node.is_awake()) {
            match node.command(arguments) {
                Ok(answer) => return Ok(answer),
                Err(error) => last = Some(error),
            }
        }
        Err(last.unwrap_or_else(|| {
            io::Error::new(io::ErrorKind::NotConnected, "no node of the Redis Cluster is running").into()
        }))
    }
}

/// Whether a line of CLUSTER NODES assigns the slot to its node. The ranges start at the ninth word. Ranges in brackets
/// are being moved.
fn has_slot(line: &str, slot: u16) -> bool {
    line.split(' ').skip(8).any(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        matches!((first.parse(), last.parse()), (Ok(first), Ok(last)) if (first..=last).contains(&slot))
    })
}

fn id(node: &RedisServer) -> RedisResult<String> {
    node.command(&["CLUSTER", "MYID"])
}

impl Deref for RedisCluster {
    type Target = [RedisServer];

    fn deref(&self) -> &[RedisServer] {
        &self.0
    }
}

/// Options of a [`RedisCluster`].
#[derive(Clone, Debug)]
#[must_use = "a builder starts nothing until `start` is called"]
pub struct RedisClusterBuilder(RedisServerBuilder);

impl RedisClusterBuilder {
    /// Sets a password for the default user of every node; see [`RedisServerBuilder::password`].
    pub fn password(self, password: &str) -> Self {
        Self(self.0.password(password).config("masterauth", password))
    }

    /// Uses TLS between the nodes and with clients, with this certificate and its key, both in PEM. `certificate` must
    /// also contain the CA certificate after the server's, because the nodes verify each other.
    pub fn tls(self, certificate: &str, key: &str) -> Self {
        Self(self.0.tls(certificate, key).config("tls-cluster", "yes").config("tls-replication", "yes"))
    }

    /// Starts the nodes.
    ///
    /// # Errors
    ///
    /// As for [`RedisCluster::start`].
    pub fn start(self) -> io::Result<RedisCluster> {
        // The default is the port plus 10,000, which is in the range that the kernel uses for outgoing connections.
        let nodes = (0..2 * MASTERS).map(|_| Ok(self.0.clone().cluster_port(Port::free()?)));
        let cluster = RedisCluster(start_all(nodes.collect::<io::Result<Vec<_>>>()?)?);
        cluster.set_automatic_failover(false).map_err(io::Error::other)?;
        cluster.assign().map_err(io::Error::other)?;
        cluster.settle("every node answers that the cluster is ok", |node| {
            Ok(node.command::<String>(&["CLUSTER", "INFO"])?.contains("cluster_state:ok"))
        })?;
        cluster.set_automatic_failover(true).map_err(io::Error::other)?;
        Ok(cluster)
    }
}

impl Drop for RedisCluster {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{}", logs(self.iter()));
        }
    }
}

impl fmt::Debug for RedisCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RedisCluster").field(&self.0).finish()
    }
}
