//! The server refuses writes.

use std::fs;
use std::path::{Path, PathBuf};

use futures_util::FutureExt;
use lock_stores::adapter::{Running, Settings};
use lock_testkit::fault::Request;
use lock_testkit::history::Anomaly;
use lock_testkit::{PostgresServer, RedisServer};
use redis::RedisResult;

use crate::contender::Contender;
use crate::contender::protocol::Answer;
use crate::contender::setup::Setup;
use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::figure::Figure;
use crate::lab::Clocked;
use crate::scenario::Expected::{CannotApply, Holds};
use crate::scenario::case::Case;
use crate::scenario::steps::acquire_repeatedly;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::{Kind, Store};
use crate::transcript::log_action_on_store;

pub(super) const FULL: Scenario = Scenario {
    id: "S26a",
    name: "release on a full server",
    title: "a lock is released while the server is full",
    steps: &[
        "A acquires the lock with a long lease (twice, if one owner may hold a lock more than once).",
        "The server is full (`maxmemory` with `noeviction`, on etcd NOSPACE). It refuses what could need memory.",
        "A releases the lock. A is killed when it has an answer, so that it cannot repeat a refused request.",
        "The server has room again. A new client must get the lock long before A's lease would have ended.",
    ],
    breaks_by: &[Anomaly::Stuck],
    tolerated: &[],
    needs: &[need::SERVER, need::QUOTA],
    expected: &[
        (Kind::KUBERNETES, Holds("the release deletes the Lease, which a full etcd accepts")),
        (Kind::NAIVE, Holds("GET and DEL need no memory, so the server accepts them")),
        (
            |kind| kind == Kind::Reentrant,
            Holds(
                "HDEL comes before the new count: a script that has written may go on (Redisson's starts with HINCRBY)",
            ),
        ),
        (Kind::REDIS, Holds("the release uses no command that a full server refuses")),
        (Kind::ETCD, Holds("a full etcd refuses new data, and accepts deletions")),
    ],
    play: |case| full(case).boxed(),
};

async fn full(case: &Case<'_>) -> Result<(), Failure> {
    if matches!(case.store(), Store::Etcd | Store::Kubernetes) {
        let servers = (case.store().adapter().start)(&Settings::default())?;
        let etcd = servers.etcd().ok_or("the store has no etcd")?;
        let alarm = |action: &str| {
            let alarm = serde_json::json!({ "action": action, "alarm": "NOSPACE", "memberID": 0 });
            Ok(etcd.call("/v3/maintenance/alarm", &alarm).map(drop)?)
        };
        return release_while(case, &servers.deployment(), || alarm("ACTIVATE"), || alarm("DEACTIVATE")).await;
    }
    let servers = PrivateServers::start(case, &[])?;
    let limit = |bytes| servers.each(|server| Ok(server.command(&["CONFIG", "SET", "maxmemory", bytes])?));
    release_while(case, &servers.deployment, || limit("1"), || limit("0")).await
}

/// A releases the lock while the server refuses some commands, and has only one attempt. A failed release counts as
/// broken, even if the lock is free.
async fn release_while(
    case: &Case<'_>,
    deployment: &Deployment,
    refuse: impl FnOnce() -> Result<(), Failure>,
    permit: impl FnOnce() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let a = case.contender_at("a", deployment, Setup::lenient()).await?;
    let holds = acquire_repeatedly(case, &a).await?;
    refuse()?;
    let mut failed = 0.0;
    for held in &holds {
        if held.release().await? != Answer::Released {
            failed += 1.0;
        }
    }
    case.measured(Figure { of: "failed releases", value: failed, at_most: Some(0.0) });
    a.kill()?;
    permit()?;
    case.contender_at("prober", deployment, Setup::lenient()).await?.probe(case.short(), case.bound()).await
}

const LOSS_REPORTED: &str = "a refused renewal does not move the deadline, so A's guard reports the loss in time";

pub(super) const CANNOT_SAVE: Scenario = Scenario {
    id: "S26b",
    name: "server that cannot save",
    title: "the server cannot save its data, and refuses every write",
    steps: &[
        "A acquires the lock with a renewed lease.",
        "A snapshot fails, so the server refuses every write (MISCONF), including renewals.",
        "(An administrator makes a PostgreSQL read-only, as some providers do when the disk is almost full.)",
        "A's lease ends, and A's guard must say \"lost\".",
        "The server can save again, and B acquires the lock.",
        "A checks its guard, and acts if the guard says \"held\".",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[],
    needs: &[need::SERVER],
    expected: &[
        (Kind::KUBERNETES, CannotApply("etcd exits if it cannot write its log; S42 is about a silent server")),
        (Kind::REDIS, Holds(LOSS_REPORTED)),
        (
            Kind::CONSENSUS,
            CannotApply(
                "this store writes its log before it answers, and exits if it cannot; S42 is about a silent server",
            ),
        ),
        (Kind::ADVISORY, CannotApply("the lock is in the memory of the server, and a read-only server grants it too")),
        (Kind::POSTGRES, Holds(LOSS_REPORTED)),
    ],
    play: |case| cannot_save(case).boxed(),
};

async fn cannot_save(case: &Case<'_>) -> Result<(), Failure> {
    const DUMP: &str = "blocked.rdb";

    if case.store() == Store::Postgres {
        return read_only(case).await;
    }
    let servers = PrivateServers::start(case, &[("dbfilename", DUMP), ("save", "3600 1")])?;
    let refuse = async |_: &Contender| {
        servers.each(|server| {
            // No user, not even root, can rename a file over a directory that is not empty.
            log_action_on_store("the server can no longer write its snapshot");
            fs::create_dir_all(dump(server, DUMP)?.join("in-the-way"))?;
            Ok(server.command(&["BGSAVE"])?)
        })?;
        servers.until_refused(case, WRITE, "MISCONF").await
    };
    let heal = || {
        servers.each(|server| {
            fs::remove_dir_all(dump(server, DUMP)?)?;
            // Without save points, Redis does not refuse writes after a failed snapshot.
            Ok(server.command(&["CONFIG", "SET", "save", ""])?)
        })
    };
    lose_while_refused(case, &servers.deployment, refuse, heal).await
}

async fn read_only(case: &Case<'_>) -> Result<(), Failure> {
    let server = PostgresServer::start()?;
    let set = |value: &str| {
        server.query(&format!("ALTER SYSTEM SET default_transaction_read_only = {value}"))?;
        log_action_on_store(&format!("default_transaction_read_only is {value}"));
        server.query("SELECT pg_reload_conf()").map(drop)
    };
    let refuse = async |_: &Contender| {
        set("on")?;
        let is_refused = || Ok(server.query("CREATE TABLE is_it_refused ()").is_err());
        case.until("the server refused writes", is_refused).await
    };
    lose_while_refused(case, &server.deployment(), refuse, || Ok(set("off")?)).await
}

fn dump(server: &RedisServer, name: &str) -> Result<PathBuf, Failure> {
    let (_, folder): (String, String) = server.command(&["CONFIG", "GET", "dir"])?;
    Ok(Path::new(&folder).join(name))
}

/// There is no scenario for the error `LOADING`, because it has the same effect as `MASTERDOWN`.
pub(super) const NO_MASTER: Scenario = Scenario {
    id: "S26c",
    name: "replica without a master",
    title: "the server becomes a replica, and then loses its master",
    steps: &[
        "A acquires the lock with a renewed lease.",
        "The server becomes a replica. It refuses writes (READONLY), including renewals.",
        "The replica loses its master, and may not serve stale data. It refuses reads too (MASTERDOWN).",
        "A's lease ends, and A's guard must say \"lost\".",
        "The server becomes a master again, and B acquires the lock.",
        "A checks its guard, and acts if the guard says \"held\".",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[],
    needs: &[need::SERVER, need::DEMOTION],
    expected: &[(Kind::REDIS, Holds(LOSS_REPORTED))],
    play: |case| no_master(case).boxed(),
};

async fn no_master(case: &Case<'_>) -> Result<(), Failure> {
    let servers = PrivateServers::start(case, &[])?;
    let serve_stale =
        |served| servers.each(|server| Ok(server.command(&["CONFIG", "SET", "replica-serve-stale-data", served])?));
    let refuse = async |a: &Contender| {
        // No server listens on this port.
        servers.each(|server| Ok(server.command(&["REPLICAOF", "127.0.0.1", "1"])?))?;
        servers.until_refused(case, WRITE, "READONLY").await?;
        let renewal = a.proxy().when(Request::any().with_part(&case.key)).hold_reply();
        renewal.seen().await;
        drop(renewal);
        serve_stale("no")?;
        servers.until_refused(case, &["GET", "is-it-refused"], "MASTERDOWN").await
    };
    let heal = || {
        serve_stale("yes")?;
        servers.each(|server| Ok(server.command(&["REPLICAOF", "NO", "ONE"])?))
    };
    lose_while_refused(case, &servers.deployment, refuse, heal).await
}

/// redis.io, "ACL": a user may publish on the channels that match its patterns, and loses that permission without the
/// pattern.
pub(super) const NO_PUBLISH: Scenario = Scenario {
    id: "S26d",
    name: "missing permission to publish",
    title: "a lock is released after its user has lost permission to publish",
    steps: &[
        "A acquires the lock with a long lease (twice, if one owner may hold a lock more than once).",
        "An administrator revokes permission to notify waiters (`ACL SETUSER default resetchannels -publish`).",
        "A releases the lock. A is killed when it has an answer, so that it cannot repeat a refused request.",
        "A new client must get the lock long before A's lease would have ended.",
    ],
    breaks_by: &[Anomaly::Stuck],
    tolerated: &[],
    needs: &[
        need::SERVER,
        need::NOTIFICATIONS,
        need::REDIS.or("this store's notifications need no separate permission"),
    ],
    expected: &[(
        Kind::ANY,
        Holds("a notification is only a hint: the lock is deleted even if the notification is refused"),
    )],
    play: |case| no_publish(case).boxed(),
};

async fn no_publish(case: &Case<'_>) -> Result<(), Failure> {
    let servers = PrivateServers::start(case, &[])?;
    let revoke = ["ACL", "SETUSER", "default", "resetchannels", "-publish"];
    release_while(case, &servers.deployment, || servers.each(|server| Ok(server.command(&revoke)?)), || Ok(())).await
}

/// A loses a lock with a renewed lease, because every server refuses its renewals.
async fn lose_while_refused(
    case: &Case<'_>,
    deployment: &Deployment,
    refuse: impl AsyncFnOnce(&Contender) -> Result<(), Failure>,
    heal: impl FnOnce() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let a = case.contender_at("a", deployment, Setup::lenient()).await?;
    let b = case.contender_at("b", deployment, Setup::lenient()).await?;
    let held = a.acquire(case.renewed()).await?;
    refuse(&a).await?;
    // If the guard never reports the loss, the steps below show it.
    if let Ok(lost) = tokio::time::timeout(case.short_ttl() * 3, held.lost()).await {
        lost?;
    }
    heal()?;
    let other = b.acquire(case.long()).await?;
    held.is_held().await?;
    other.release().await?;
    Ok(())
}

const WRITE: &[&str] = &["SET", "is-it-refused", "1", "PX", "1"];

/// Redis servers of one case, which may change their settings.
struct PrivateServers {
    servers: Vec<Clocked<RedisServer>>,
    deployment: Deployment,
}

impl PrivateServers {
    fn start(case: &Case<'_>, config: &[(&str, &str)]) -> Result<Self, Failure> {
        let (servers, deployment) = case.own_servers(config)?;
        Ok(Self { servers, deployment })
    }

    fn each(&self, mut act: impl FnMut(&RedisServer) -> Result<(), Failure>) -> Result<(), Failure> {
        self.servers.iter().try_for_each(|own| act(&own.server))
    }

    /// Waits until every server refuses this command with this error code.
    async fn until_refused(&self, case: &Case<'_>, command: &[&str], code: &str) -> Result<(), Failure> {
        let refuses = |own: &Clocked<RedisServer>| {
            let answer: RedisResult<()> = own.server.command(command);
            answer.is_err_and(|error| error.code() == Some(code))
        };
        case.until(&format!("every server answered {code}"), || Ok(self.servers.iter().all(refuses))).await
    }
}
