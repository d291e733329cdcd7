use std::time::Duration;
use std::{fmt, io, thread};

use lock_core::Moment;
use redis::RedisResult;

use super::nodes::{DOWN_AFTER, NEVER, logs, start_all};
use super::server::{RedisServer, RedisServerBuilder};
use crate::support::TEST_LIMIT;

/// Timings in milliseconds that let the sentinels find each other quickly. Sentinels have no configuration options for
/// them. By default they would announce themselves every two seconds, and ask the master for its replicas every ten
/// seconds. They would also do nothing for half a minute after a pause of two seconds, which happens on a busy machine.
const DISCOVERY_TIMINGS: [&str; 8] =
    ["PUBLISH-PERIOD", "100", "INFO-PERIOD", "500", "TILT-TRIGGER", "60000", "TILT-PERIOD", "1000"];

/// The one timing that changes once they have found each other. If another server calls itself a master for four of
/// these periods, a sentinel turns it into a replica. The sentinel that leads a failover may need a second to notice
/// that the replica is the new master, and only then notifies the others. With a shorter period the others would undo
/// the failover.
const NORMAL_TIMINGS: [&str; 2] = ["PUBLISH-PERIOD", "1000"];

/// A private Redis with Sentinel: a master, its replica, and three sentinels. Two sentinels must agree on a failover.
/// Each of the five is a [`RedisServer`], so a test can kill, stop and restart it.
///
/// If the master does not answer for two seconds, the replica replaces it, which takes another second or two. If the
/// former master comes back, it becomes a replica after four seconds. It needs Redis 7 or later.
///
/// If it is dropped during a panic, such as a failed assertion, it prints the logs of all servers and sentinels.
///
/// # Examples
///
/// ```
/// use lock_testkit::RedisSentinel;
///
/// let redis = RedisSentinel::start()?;
/// assert_eq!(redis.master()?.addr(), redis.servers()[0].addr());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct RedisSentinel {
    sentinels: Vec<RedisServer>,
    servers: Vec<RedisServer>,
}

impl RedisSentinel {
    /// The name of the master in the sentinels' configuration.
    pub const NAME: &str = "private";

    /// Starts all five processes. Returns when the replica has its data, and the sentinels know the replica and each
    /// other, which takes about a second.
    ///
    /// # Errors
    ///
    /// As for [`RedisServer::start`]; `TimedOut` if the sentinels do not find each other within 60 s.
    pub fn start() -> io::Result<Self> {
        Self::builder().start()
    }

    /// Configures the servers and sentinels.
    pub fn builder() -> RedisSentinelBuilder {
        RedisSentinelBuilder {
            server: RedisServer::builder().in_memory().config("repl-diskless-sync-delay", "0"),
            sentinel: RedisServer::builder().sentinel().in_memory(),
            password: None,
        }
    }

    /// The two servers: the initial master, and its replica.
    #[must_use]
    pub fn servers(&self) -> &[RedisServer] {
        &self.servers
    }

    /// The three sentinels.
    #[must_use]
    pub fn sentinels(&self) -> &[RedisServer] {
        &self.sentinels
    }

    /// The URL of each sentinel, with its password if it has one. If the sentinels have TLS ports, these are the URLs
    /// of those ports.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        self.sentinels.iter().map(RedisServer::client_url).collect()
    }

    /// The current master, according to the first running sentinel.
    ///
    /// # Errors
    ///
    /// If no sentinel answers.
    pub fn master(&self) -> RedisResult<&RedisServer> {
        let missing = |message: &str| io::Error::new(io::ErrorKind::NotConnected, message.to_owned());
        let sentinel = self.sentinels.iter().find(|sentinel| sentinel.is_awake());
        let sentinel = sentinel.ok_or_else(|| missing("no sentinel is running"))?;
        let (_, port): (String, u16) = sentinel.command(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", Self::NAME])?;
        let master = self.servers.iter().find(|server| server.peer_port() == port);
        Ok(master.ok_or_else(|| missing("the sentinels report a master that is not one of the two servers"))?)
    }

    /// Sets whether the sentinels replace a master that does not answer for 2 s; yes unless set. Turn it off while a
    /// test plans no such failure, because a busy machine can delay a master for so long.
    /// [`fail_over`](RedisSentinel::fail_over) still works.
    ///
    /// It applies to the sentinels that are running and not stopped.
    ///
    /// # Errors
    ///
    /// If such a sentinel does not answer.
    pub fn set_automatic_failover(&self, is_automatic: bool) -> RedisResult<()> {
        // The sentinels repeat only an automatic failover, so they must not give up a requested one that is slow.
        let (down_after, failover_timeout) = if is_automatic { (DOWN_AFTER, "3000") } else { (NEVER, NEVER) };
        let set = [
            "SENTINEL",
            "SET",
            Self::NAME,
            "down-after-milliseconds",
            down_after,
            "failover-timeout",
            failover_timeout,
        ];
        self.sentinels.iter().filter(|sentinel| sentinel.is_awake()).try_for_each(|sentinel| sentinel.command(&set))
    }

    /// Makes the sentinels replace a working master. They do this without a vote, and the replica takes over with the
    /// data that it has.
    ///
    /// # Errors
    ///
    /// If the first running sentinel refuses; `TimedOut` if the sentinel knows no healthy replica within 60 s.
    pub fn fail_over(&self) -> RedisResult<()> {
        let sentinel = self.sentinels.iter().find(|sentinel| sentinel.is_awake());
        let sentinel = sentinel.ok_or_else(|| io::Error::new(io::ErrorKind::NotConnected, "no sentinel is running"))?;
        settle(sentinel, "the sentinel knows a healthy replica", || {
            match sentinel.command::<()>(&["SENTINEL", "FAILOVER", Self::NAME]) {
                // The replica has not answered the sentinel for a second and a half.
                Err(error) if error.code() == Some("NOGOODSLAVE") => Ok(false),
                answer => answer.map(|()| true),
            }
        })?;
        Ok(())
    }
}

/// Options of a [`RedisSentinel`].
#[derive(Clone)]
#[must_use = "a builder starts nothing until `start` is called"]
pub struct RedisSentinelBuilder {
    server: RedisServerBuilder,
    sentinel: RedisServerBuilder,
    password: Option<String>,
}

impl RedisSentinelBuilder {
    /// Sets a password for the default user of both servers; see [`RedisServerBuilder::password`].
    pub fn password(mut self, password: &str) -> Self {
        self.server = self.server.password(password).config("masterauth", password);
        self.password = Some(password.to_owned());
        self
    }

    /// Sets a password for the default user of the sentinels.
    pub fn sentinel_password(mut self, password: &str) -> Self {
        self.sentinel = self.sentinel.password(password).config("sentinel", &format!("sentinel-pass {password}"));
        self
    }

    /// Adds a line to the configuration file of each sentinel, for example an ACL user; see
    /// [`RedisServerBuilder::config`].
    pub fn sentinel_config(mut self, name: &str, value: &str) -> Self {
        self.sentinel = self.sentinel.config(name, value);
        self
    }

    /// Uses TLS between all five processes and with clients, with this certificate and its key, both in PEM.
    /// `certificate` must also contain the CA certificate after the server's, because the processes verify
    /// each other.
    pub fn tls(mut self, certificate: &str, key: &str) -> Self {
        self.server = self.server.tls(certificate, key).config("tls-replication", "yes");
        self.sentinel = self.sentinel.tls(certificate, key).config("tls-replication", "yes");
        self
    }

    /// Starts all five processes.
    ///
    /// # Errors
    ///
    /// As for [`RedisSentinel::start`].
    pub fn start(self) -> io::Result<RedisSentinel> {
        let master = self.server.clone().start()?;
        let replica = self.server.config("replicaof", &format!("127.0.0.1 {}", master.peer_port())).start()?;
        settle(&replica, "the replica has its data", || {
            Ok(replica.command::<String>(&["INFO", "replication"])?.contains("master_link_status:up"))
        })?;
        let name = RedisSentinel::NAME;
        let mut sentinel = self
            .sentinel
            .config("sentinel", &format!("monitor {name} 127.0.0.1 {} 2", master.peer_port()))
            .config("sentinel", &format!("down-after-milliseconds {name} {NEVER}"));
        if let Some(password) = &self.password {
            sentinel = sentinel.config("sentinel", &format!("auth-pass {name} {password}"));
        }
        let sentinels = start_all(vec![sentinel; 3])?;
        let set = |sentinel: &RedisServer, times: &[&str]| {
            sentinel.command::<()>(&[&["SENTINEL", "DEBUG"], times].concat()).map_err(io::Error::other)
        };
        for sentinel in &sentinels {
            set(sentinel, &DISCOVERY_TIMINGS)?;
        }
        for sentinel in &sentinels {
            settle(sentinel, "each sentinel knows the replica and two other sentinels", || {
                let info = sentinel.command::<String>(&["INFO", "sentinel"])?;
                Ok(info.contains("slaves=1,sentinels=3"))
            })?;
        }
        for sentinel in &sentinels {
            set(sentinel, &NORMAL_TIMINGS)?;
        }
        let redis = RedisSentinel { sentinels, servers: vec![master, replica] };
        redis.set_automatic_failover(true).map_err(io::Error::other)?;
        Ok(redis)
    }
}

impl fmt::Debug for RedisSentinelBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisSentinelBuilder").field("server", &self.server).finish_non_exhaustive()
    }
}

impl Drop for RedisSentinel {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{}", logs(self.servers.iter().chain(&self.sentinels)));
        }
    }
}

fn settle(node: &RedisServer, what: &str, condition: impl Fn() -> RedisResult<bool>) -> io::Result<()> {
    let deadline = Moment::now().saturating_add(TEST_LIMIT);
    while !condition().map_err(io::Error::other)? {
        if deadline.remaining().is_zero() {
            let message = format!("expected within {TEST_LIMIT:?} that {what}; the log of {node:?}:\n{}", node.log()?);
            return Err(io::Error::new(io::ErrorKind::TimedOut, message));
        }
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}
