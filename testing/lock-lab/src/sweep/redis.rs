//! Redis in each of its topologies, with coordinated failovers and slot moves.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::sleep;
use std::time::Duration;

use lock_core::Result;
use lock_core::backend::{Backend, async_trait};
use lock_testkit::sweep::{Protocol, Target};
use lock_testkit::{RedisCluster, RedisNodes, RedisSentinel, RedisServer};

use super::support::{Start, endpoint, until};
use crate::failure::Failure;
use crate::strategy::Strategy;
use crate::strategy::endpoint::RedisAccess;

pub(super) const WAYS: &[(&str, Start)] = &[
    ("direct", |strategy| pair(strategy, RedisAccess::Direct)),
    ("pool", |strategy| pair(strategy, RedisAccess::Pool)),
    ("sentinel", sentinel),
    ("cluster", |strategy| cluster(strategy, "+info")),
    // A client that cannot read the server's version does not use sharded channels.
    ("cluster-unsharded", |strategy| cluster(strategy, "-info")),
];

/// Milliseconds after which a server counts as failed. An unplanned failover on a busy machine could lose data.
const NEVER: &str = "600000";

/// Three nodes for Redlock, so that two disturbances can meet a majority.
pub(super) fn nodes(strategy: Strategy) -> Result<Arc<dyn Target>, Failure> {
    Ok(Redis::target(strategy, Topology::Nodes(RedisNodes::start(3)?), 0))
}

fn pair(strategy: Strategy, access: RedisAccess) -> Result<Arc<dyn Target>, Failure> {
    let server = || RedisServer::builder().config("repl-diskless-sync-delay", "0");
    let master = server().start()?;
    let replica = server().config("replicaof", &format!("127.0.0.1 {}", master.port())).start()?;
    Ok(Redis::target(strategy, Topology::Pair(vec![master, replica], access), 0))
}

fn sentinel(strategy: Strategy) -> Result<Arc<dyn Target>, Failure> {
    let redis = RedisSentinel::start()?;
    announce(&redis, &redis.servers()[0])?;
    Ok(Redis::target(strategy, Topology::Sentinel(redis), 0))
}

fn cluster(strategy: Strategy, right: &str) -> Result<Arc<dyn Target>, Failure> {
    let cluster = RedisCluster::start()?;
    cluster.set_automatic_failover(false)?;
    for node in cluster.iter() {
        node.command::<()>(&["ACL", "SETUSER", "default", right])?;
    }
    let master = cluster.master_of(cluster.slot("{sweep}")?)?;
    Ok(Redis::target(strategy, Topology::Cluster(cluster), master))
}

struct Redis {
    strategy: Strategy,
    topology: Topology,
    /// The index of the server that has the locks.
    master: AtomicUsize,
}

enum Topology {
    Nodes(RedisNodes),
    /// A master and a replica behind one address.
    Pair(Vec<RedisServer>, RedisAccess),
    Sentinel(RedisSentinel),
    Cluster(RedisCluster),
}

#[async_trait]
impl Target for Redis {
    fn protocol(&self) -> Protocol {
        Protocol::Redis
    }

    fn servers(&self) -> Vec<SocketAddr> {
        match &self.topology {
            Topology::Pair(..) => vec![self.master().addr()],
            _ => self.all().iter().map(RedisServer::addr).collect(),
        }
    }

    async fn connect(&self, at: Vec<SocketAddr>, request_limit: Duration) -> Result<Arc<dyn Backend>> {
        let mut endpoint = endpoint(&at, request_limit, |addr| format!("redis://{addr}"));
        let ports = self.all().iter().map(RedisServer::port).zip(at.iter().map(SocketAddr::port)).collect();
        endpoint.redis = match &self.topology {
            Topology::Nodes(_) => RedisAccess::Direct,
            Topology::Pair(_, access) => access.clone(),
            Topology::Sentinel(redis) => RedisAccess::Sentinel(redis.urls(), ports),
            Topology::Cluster(_) => RedisAccess::Cluster(ports),
        };
        self.strategy.backend(&endpoint).await
    }

    fn events(&self) -> &[&str] {
        match self.topology {
            Topology::Nodes(_) => &[],
            Topology::Pair(..) | Topology::Sentinel(_) => &["failover"],
            Topology::Cluster(_) => &["failover", "slot-move", "half-slot-move"],
        }
    }

    fn cause(&self, event: &str, resume: &mut dyn FnMut()) -> io::Result<()> {
        let done = match (&self.topology, event) {
            (Topology::Cluster(cluster), "slot-move" | "half-slot-move") => {
                self.move_slot(cluster, event == "half-slot-move", resume)
            }
            _ => self.fail_over(resume),
        };
        done.map_err(io::Error::other)
    }

    fn leftovers(&self, key: &str) -> io::Result<Vec<String>> {
        let mut left = Vec::new();
        for name in self.master().command::<Vec<String>>(&["KEYS", &format!("*{key}*")]).map_err(io::Error::other)? {
            if self.master().command::<i64>(&["PTTL", &name]).map_err(io::Error::other)? == -1 {
                left.push(name);
            } else {
                // The fences of thousands of runs would make KEYS and the move of a slot slow.
                self.master().command::<()>(&["DEL", &name]).map_err(io::Error::other)?;
            }
        }
        // `inspect` counts the subscribers of the present master only.
        for server in self.all() {
            let channels = || server.command::<Vec<String>>(&["PUBSUB", "CHANNELS", &format!("*{key}*")]);
            if until("the subscriptions end", || Ok(channels()?.is_empty())).is_err() {
                left.extend(channels().map_err(io::Error::other)?.iter().map(|name| format!("a subscriber of {name}")));
            }
        }
        Ok(left)
    }

    fn has_votes(&self) -> bool {
        matches!(self.topology, Topology::Nodes(_))
    }

    fn occupy_minority(&self, key: &str, is_occupied: bool) -> io::Result<()> {
        let (node, key) = (self.master(), format!("hasp:{key}"));
        if !is_occupied {
            return node.command(&["DEL", &key]).map_err(io::Error::other);
        }
        // The rival may have a vote there for a moment.
        let occupy = || Ok(node.command::<Option<String>>(&["SET", &key, "foreign", "NX", "PX", NEVER])?.is_some());
        until("the node is occupied", occupy).map_err(io::Error::other)
    }
}

impl Redis {
    fn target(strategy: Strategy, topology: Topology, master: usize) -> Arc<dyn Target> {
        Arc::new(Self { strategy, topology, master: master.into() })
    }

    /// The first half starts as masters, and the second half as their replicas.
    fn all(&self) -> &[RedisServer] {
        match &self.topology {
            Topology::Nodes(nodes) => nodes,
            Topology::Pair(servers, _) => servers,
            Topology::Sentinel(redis) => redis.servers(),
            Topology::Cluster(cluster) => cluster,
        }
    }

    fn master(&self) -> &RedisServer {
        &self.all()[self.master.load(Ordering::Relaxed)]
    }

    /// The index of the server that is `distance` places after the master.
    fn after_master(&self, distance: usize) -> usize {
        (self.master.load(Ordering::Relaxed) + distance) % self.all().len()
    }

    /// The master pauses its writes until the replica has them all. Then the two change roles, and keep their clients.
    fn fail_over(&self, resume: &mut dyn FnMut()) -> Result<(), Failure> {
        let next = self.after_master(self.all().len() / 2);
        let (old, new) = (self.master(), &self.all()[next]);
        until("the replica follows", || Ok(reports(new, "master_link_status:up")? && reports(old, "state=online")?))?;
        match self.topology {
            Topology::Cluster(_) => take_over(old, new)?,
            _ => old.command::<()>(&["FAILOVER"])?,
        }
        until("the roles change", || Ok(reports(new, "role:master")? && reports(old, "master_link_status:up")?))?;
        if let Topology::Sentinel(redis) = &self.topology {
            announce(redis, new)?;
        }
        self.moved_to(next, resume)
    }

    /// Moves the slot of all locks. If `is_half`, the runs go on while only the locks themselves have moved.
    fn move_slot(&self, cluster: &RedisCluster, is_half: bool, resume: &mut dyn FnMut()) -> Result<(), Failure> {
        let next = self.after_master(if reports(&cluster[self.after_master(1)], "role:master")? { 1 } else { 4 });
        let (old, new, slot) = (self.master(), &cluster[next], cluster.slot("{sweep}")?.to_string());
        let set = |node: &RedisServer, state: &str, other: &RedisServer| {
            node.command::<()>(&["CLUSTER", "SETSLOT", &slot, state, &other.command::<String>(&["CLUSTER", "MYID"])?])
        };
        let migrate = |selects: fn(&&str) -> bool| -> Result<bool, Failure> {
            let keys: Vec<String> = old.command(&["CLUSTER", "GETKEYSINSLOT", &slot, "100000"])?;
            let port = new.port().to_string();
            let mut command = vec!["MIGRATE", "127.0.0.1", &port, "", "0", "5000", "KEYS"];
            command.extend(keys.iter().map(String::as_str).filter(selects));
            // Without a key, Redis 8.8 takes the empty text for one, and redirects to its slot.
            if keys.iter().map(String::as_str).any(|key| selects(&key)) {
                old.command::<()>(&command)?;
            }
            Ok(keys.is_empty())
        };
        set(new, "IMPORTING", old)?;
        set(old, "MIGRATING", new)?;
        if is_half {
            migrate(|key| !key.starts_with("hasp-"))?;
            resume();
            sleep(Duration::from_millis(300));
        }
        until("all keys have moved", || migrate(|_| true))?;
        set(new, "NODE", new)?;
        set(old, "NODE", new)?;
        self.moved_to(next, resume)
    }

    fn moved_to(&self, master: usize, resume: &mut dyn FnMut()) -> Result<(), Failure> {
        self.master.store(master, Ordering::Relaxed);
        resume();
        let Topology::Cluster(cluster) = &self.topology else { return Ok(()) };
        let knows = |node: &RedisServer| match node.command::<()>(&["DEL", "{sweep}"]) {
            Ok(()) => node.port() == self.master().port(),
            Err(error) => error.redirect_node().is_some_and(|(addr, _)| addr == self.master().addr().to_string()),
        };
        until("all nodes know the master", || Ok(cluster.iter().all(knows)))
    }
}

/// The steps of CLUSTER FAILOVER without its election, which a cluster allows only once in several node timeouts.
fn take_over(old: &RedisServer, new: &RedisServer) -> Result<(), Failure> {
    let offset = |server: &RedisServer| {
        server.command::<redis::InfoDict>(&["INFO", "replication"]).map(|info| info.get::<u64>("master_repl_offset"))
    };
    old.command::<()>(&["CLIENT", "PAUSE", NEVER, "WRITE"])?;
    until("the replica has all writes", || Ok(offset(old)? <= offset(new)?))?;
    new.command::<()>(&["CLUSTER", "FAILOVER", "TAKEOVER"])?;
    until("the old master is a replica", || reports(old, "role:slave"))?;
    Ok(old.command(&["CLIENT", "UNPAUSE"])?)
}

/// Makes the sentinels name this master. SENTINEL FAILOVER would leave the old one writable, which loses data.
fn announce(redis: &RedisSentinel, master: &RedisServer) -> Result<(), Failure> {
    let (name, port) = (RedisSentinel::NAME, master.port().to_string());
    for sentinel in redis.sentinels() {
        sentinel.command::<()>(&["SENTINEL", "REMOVE", name])?;
        sentinel.command::<()>(&["SENTINEL", "MONITOR", name, "127.0.0.1", &port, "2"])?;
        sentinel.command::<()>(&["SENTINEL", "SET", name, "down-after-milliseconds", NEVER])?;
    }
    Ok(())
}

fn reports(server: &RedisServer, line: &str) -> Result<bool, Failure> {
    Ok(server.command::<String>(&["INFO", "replication"])?.contains(line))
}
