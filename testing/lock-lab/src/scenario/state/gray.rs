use std::io::{self, Write};
use std::net::TcpStream;
use std::time::Duration;

use futures_util::FutureExt;
use lock_stores::adapter::{Action, Running};
use lock_stores::client;
use lock_testkit::RedisServer;
use lock_testkit::fault::Proxy;
use lock_testkit::history::Anomaly;

use super::servers::Servers;
use crate::contender::protocol::Answer;
use crate::contender::setup::Setup;
use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::scenario::Expected::{CannotApply, Holds};
use crate::scenario::case::Case;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::{Kind, Store};
use crate::transcript::log_action_on_store;

/// Redisson's changelog lists "NOSCRIPT after failover" as a separate bug.
pub(super) const NO_SCRIPTS: Scenario = Scenario {
    id: "S41",
    name: "forgotten scripts",
    title: "the servers forget their scripts",
    steps: &[
        "A and B are connected. A acquires the lock with a long lease.",
        "SCRIPT FLUSH removes the scripts, as a restart or a failover would do. A extends its lease.",
        "SCRIPT FLUSH removes the scripts again. A releases the lock.",
        "SCRIPT FLUSH removes the scripts again. B must get the lock.",
    ],
    breaks_by: &[Anomaly::Stuck, Anomaly::Stolen],
    tolerated: &[],
    needs: &[need::SCRIPTS],
    expected: &[(
        Kind::REDIS,
        Holds("if a server answers NOSCRIPT, the client sends the script itself, also for a release"),
    )],
    play: |case| no_scripts(case).boxed(),
};

async fn no_scripts(case: &Case<'_>) -> Result<(), Failure> {
    let servers = case.lab.each_redis(case.store())?;
    let flush = || servers.iter().try_for_each(|server| server.command::<()>(&["SCRIPT", "FLUSH"]));
    let (a, b) = (case.contender("a").await?, case.contender("b").await?);
    let held = a.acquire(case.long()).await?;
    flush()?;
    match held.extend(case.long().ttl()).await? {
        Answer::Renewed { .. } => {}
        other => return Err(format!("A extended its lease, and got the answer {other:?}").into()),
    }
    flush()?;
    held.release().await?;
    flush()?;
    b.probe(case.short(), case.bound()).await
}

/// A slow disk and `CLIENT PAUSE` need no scenarios, because to a client both look like this paused server.
pub(super) const SILENT: Scenario = Scenario {
    id: "S42",
    name: "servers that do not answer",
    title: "the servers are running, but do not answer",
    steps: &[
        "A acquires the lock with a short, renewed lease.",
        "Every server is paused (SIGSTOP). Connections stay open, but no server answers.",
        "A's guard must say \"lost\" by A's own clock. B's attempt to acquire the lock must fail within B's timeout.",
        "The servers resume, and the lease has ended, but nothing reaches A. A new client must get the lock.",
        "A checks its guard once more, and acts if the guard says \"held\".",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap, Anomaly::Stuck],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER],
    expected: &[
        (Kind::KUBERNETES, Holds("A's deadline needs no answer, and every call has a timeout")),
        (
            Kind::ONE_REDIS,
            Holds("A's deadline needs no answer, every call has a timeout, and the ttl runs on in Redis"),
        ),
        (Kind::REDLOCKS, Holds("as with one Redis, A's deadline needs no answer, and every call has a timeout")),
        (Kind::ADVISORY, Holds("A's renewals get no answer, and its deadline needs none")),
        (Kind::POSTGRES, Holds("as with Redis, A's deadline needs no answer, and the lease runs on in the table")),
        (
            Kind::CONSENSUS,
            Holds("A's deadline needs no answer, and the store ends a lease or session that is not kept alive"),
        ),
    ],
    play: |case| silent(case).boxed(),
};

async fn silent(case: &Case<'_>) -> Result<(), Failure> {
    let deployment = case.lab.deployment(case.store())?;
    while_unavailable(case, &deployment, async || StoppedServers::stop(case)).await
}

/// redis.io, "Redis programmability", "Maximum execution time": a script that takes longer is not stopped, and other
/// clients get BUSY.
pub(super) const BUSY: Scenario = Scenario {
    id: "S42busy",
    name: "servers blocked by a script",
    title: "an endless script of another client blocks the servers",
    steps: &[
        "A acquires the lock with a short, renewed lease.",
        "Another client runs an endless script on every server. After 50 ms, each server answers BUSY to all others.",
        "(PostgreSQL: a transaction of another client has locked the table, as some changes of tables do.)",
        "A's guard must say \"lost\" by A's own clock. B's attempt to acquire the lock must fail within B's timeout.",
        "The scripts are killed, and the lease has ended, but nothing reaches A. A new client must get the lock.",
        "A checks its guard once more, and acts if the guard says \"held\".",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap, Anomaly::Stuck],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER],
    expected: &[
        (
            Kind::ONE_REDIS,
            Holds("BUSY says nothing about the lock, so A retries the renewal until its deadline, and no longer"),
        ),
        (Kind::REDLOCKS, Holds("as with one Redis, A retries the renewal until its deadline, and no longer")),
        (Kind::ADVISORY, CannotApply("the lock is not in a table that another client could lock")),
        (
            Kind::POSTGRES,
            Holds(
                "a lock timeout says nothing about the lock, so A retries the renewal until its deadline, and no longer",
            ),
        ),
        (Kind::ANY, CannotApply("this strategy runs no scripts")),
    ],
    play: |case| busy(case).boxed(),
};

async fn busy(case: &Case<'_>) -> Result<(), Failure> {
    if case.store() == Store::Postgres {
        let deployment = case.lab.deployment(Store::Postgres)?;
        return while_unavailable(case, &deployment, async || locked_table(case).await).await;
    }
    let servers = Servers::start(case, &[])?;
    while_unavailable(case, &servers.deployment(), async || EndlessScripts::start(&servers)).await
}

/// Plays the scenario. `block` makes the servers unavailable until its result is dropped.
async fn while_unavailable<T>(
    case: &Case<'_>,
    deployment: &Deployment,
    block: impl AsyncFnOnce() -> Result<T, Failure>,
) -> Result<(), Failure> {
    /// How long B tries to acquire the lock.
    const B_LIMIT: Duration = Duration::from_millis(300);

    let a = case.contender_at("a", deployment, Setup::short_session()).await?;
    let b = case.contender_at("b", deployment, Setup::lenient()).await?;
    let held = a.acquire(case.renewed()).await?;
    let blocked = block().await?;
    // The history records B's result. It also records each "held" of A's guard as an act of A.
    let waiting = b.acquiring(case.long(), B_LIMIT)?;
    case.pass(case.short_ttl()).await?;
    held.is_held().await?;
    drop(waiting.outcome().await?);
    // Otherwise A could learn of the loss from a late answer, and not from its clock.
    a.proxies().iter().for_each(Proxy::black_hole);
    drop(blocked);
    let prober = case.contender_at("prober", deployment, Setup::lenient()).await?;
    prober.probe(case.short(), case.bound()).await?;
    let third = prober.acquire(case.long()).await?;
    held.is_held().await?;
    third.release().await?;
    Ok(())
}

/// Stops the servers of a strategy until this is dropped.
struct StoppedServers<'a>(&'a dyn Running);

impl<'a> StoppedServers<'a> {
    fn stop(case: &'a Case<'a>) -> Result<Self, Failure> {
        // Created first, so that its drop resumes the servers after an error too.
        let stopped = Self(case.servers()?);
        stopped.apply(Action::Pause)?;
        Ok(stopped)
    }

    fn apply(&self, action: Action) -> io::Result<()> {
        (0..self.0.deployment().urls().len()).try_for_each(|server| self.0.apply(server, action))
    }
}

impl Drop for StoppedServers<'_> {
    fn drop(&mut self) {
        // If a server does not resume, the next step that uses it fails.
        drop(self.apply(Action::Resume));
    }
}

/// Runs an endless script on each of these servers until this is dropped.
struct EndlessScripts<'a> {
    servers: &'a Servers,
    _scripts: Vec<TcpStream>,
}

impl<'a> EndlessScripts<'a> {
    fn start(servers: &'a Servers) -> Result<Self, Failure> {
        let start = |server: &RedisServer| {
            // Redis 7 renamed this setting, and still accepts the old name.
            server.command::<()>(&["CONFIG", "SET", "lua-time-limit", "50"])?;
            let mut connection = TcpStream::connect(server.addr())?;
            connection.write_all(b"EVAL 'while true do end' 0\r\n")?;
            Ok::<_, Failure>(connection)
        };
        let scripts = servers.all().map(|server| start(&server.server)).collect::<Result<_, _>>()?;
        Ok(Self { servers, _scripts: scripts })
    }
}

impl Drop for EndlessScripts<'_> {
    fn drop(&mut self) {
        // Only this scenario uses the servers. If one stays busy, the next step fails, and the server ends with the
        // scenario.
        self.servers.all().for_each(|server| drop(server.server.command::<()>(&["SCRIPT", "KILL"])));
    }
}

/// A connection whose transaction has locked the table of the leases. The server ends it when this is dropped.
async fn locked_table(case: &Case<'_>) -> Result<Box<dyn Send>, Failure> {
    log_action_on_store("another client locks the table");
    client(Store::Postgres)?.database()?.begin(&case.lab.postgres()?.url(), "LOCK TABLE hasp_lease").await
}
