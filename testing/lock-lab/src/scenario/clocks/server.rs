use std::time::Duration;

use futures_util::FutureExt;
use lock_clock::{Clock, Slot};
use lock_core::Lease;
use lock_stores::adapter::Settings;
use lock_testkit::RedisServer;
use lock_testkit::fault::Proxy;
use lock_testkit::history::Anomaly;

use crate::contender::Contender;
use crate::contender::resource::Resource;
use crate::contender::setup::Setup;
use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::lab::Clocked;
use crate::scenario::Expected::{Breaks, Holds, Overlaps, Stuck};
use crate::scenario::case::Case;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;
use crate::transcript::log_action_on_store;

/// Longer than the scenario, so that the holder sends no request in between.
const LEASE: Lease = Lease::fixed(Duration::from_secs(60));

const MOVED_TIMES: &str = "(Kubernetes: the lab cannot set this clock, so it moves the times in the Lease instead.)";

/// redis/redis#416 and valkey-io/valkey#2651: keys expire by the wall clock.
///
/// This scenario and S14 leave out etcd. The lab cannot set the clock of a Go program, and etcd's leases use a
/// monotonic clock.
pub(super) const FORWARD: Scenario = Scenario {
    id: "S13",
    name: "server clock jumps forward",
    title: "the server's wall clock jumps forward",
    steps: &[
        "A acquires the lock with a lease of one minute.",
        "The server's wall clock jumps forward by two minutes. (Redlock: on one of five servers.)",
        MOVED_TIMES,
        "B tries to acquire the lock, which A still holds.",
        "A checks its guard, and acts if the guard says \"held\".",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER, need::CLOCK_JUMPS],
    expected: &[
        (Kind::KUBERNETES, Breaks("a new client uses the server's time, and the jump exceeds its margin")),
        (
            |kind| kind == Kind::GetSet,
            Holds("the key has no ttl, and clients compare its expiry time with their own clocks"),
        ),
        (Kind::ADVISORY, Holds("the lock lasts as long as its connection, whatever the time is")),
        (Kind::POSTGRES, Breaks("the table has the end of a lease as a wall-clock time, which has now passed")),
        (Kind::ONE_REDIS, Breaks("Redis stores the end of a key as a wall-clock time, and finds that it has passed")),
        (Kind::REDLOCKS, Holds("one server of five is a minority; in S15, one such server decides the majority")),
    ],
    play: |case| forward(case).boxed(),
};

async fn forward(case: &Case<'_>) -> Result<(), Failure> {
    if Kind::KUBERNETES(case.kind()) {
        let (a, b) = (case.contender("a").await?, case.contender("b").await?);
        let held = a.acquire(LEASE).await?;
        move_times(case, -120).await?;
        b.try_acquire(case.long()).await?;
        return held.is_held().await.map(drop);
    }
    let OwnStore { clock, deployment, redis, .. } = &OwnStore::start(case)?;
    let a = case.contender_at("a", deployment, Setup::lenient()).await?;
    let b = case.contender_at("b", deployment, Setup::lenient()).await?;
    let held = a.acquire(LEASE).await?;
    log_action_on_store("the first server's wall clock is set two minutes ahead");
    clock.step_wall_forward(Duration::from_secs(120))?;
    if let Some(redis) = redis {
        // Valkey reads its wall clock only from time to time, and counts on with the monotonic one.
        let jumped = clock.now(Clock::Wall)?.as_secs();
        case.until("the server showed the jump", || Ok(redis.command::<(u64, u64)>(&["TIME"])?.0 >= jumped)).await?;
    }
    b.try_acquire(case.long()).await?;
    held.is_held().await?;
    Ok(())
}

pub(super) const BACK: Scenario = Scenario {
    id: "S14",
    name: "server clock jumps back",
    title: "the server's wall clock jumps back",
    steps: &[
        "A acquires the lock with a short lease. A is killed.",
        "The server's wall clock jumps back by four minutes. (Redlock: on one of five servers.)",
        MOVED_TIMES,
        "A minute later, long after every lease should have ended, a new client tries to acquire the lock.",
    ],
    breaks_by: &[Anomaly::Stuck],
    tolerated: &[],
    needs: &[need::SERVER, need::CLOCK_JUMPS],
    expected: &[
        (
            Kind::KUBERNETES,
            Holds("a waiter sees no renewal for a whole ttl; only a single try would find the lock held"),
        ),
        (
            |kind| kind == Kind::GetSet,
            Holds("the key has no ttl, and clients compare its expiry time with their own clocks"),
        ),
        (Kind::ADVISORY, Holds("the lock ends with its connection, whatever the time is")),
        (
            |kind| Kind::ONE_REDIS(kind) || Kind::POSTGRES(kind),
            Stuck("the entry ends at a wall-clock time that is now four minutes further away, and stays until then"),
        ),
        (Kind::REDLOCKS, Holds("the other four servers are a majority")),
    ],
    play: |case| back(case).boxed(),
};

async fn back(case: &Case<'_>) -> Result<(), Failure> {
    if Kind::KUBERNETES(case.kind()) {
        let a = case.contender("a").await?;
        a.acquire(case.short()).await?;
        a.kill()?;
        move_times(case, 240).await?;
        return case.probe_long_after().await;
    }
    let OwnStore { clock, deployment, .. } = &OwnStore::start(case)?;
    let a = case.contender_at("a", deployment, Setup::lenient()).await?;
    a.acquire(case.short()).await?;
    a.kill()?;
    log_action_on_store("the first server's wall clock is set four minutes back");
    clock.step_wall_back(Duration::from_secs(240))?;
    case.probe_long_after_at(deployment).await
}

async fn move_times(case: &Case<'_>, seconds: i64) -> Result<(), Failure> {
    let url = case.servers()?.deployment().urls().concat();
    log_action_on_store("the times in the Lease are moved, as if the server's clock had jumped");
    lock_stores::client(case.store())?.control_plane()?.move_times(&url, &case.key, seconds).await
}

/// The strategy's own servers for one scenario. The clock of the first one can be set.
struct OwnStore {
    _servers: Box<dyn Send + Sync>,
    /// The first server, if it is a Redis.
    redis: Option<RedisServer>,
    clock: Slot,
    deployment: Deployment,
}

impl OwnStore {
    fn start(case: &Case<'_>) -> Result<Self, Failure> {
        if !Kind::REDIS(case.kind()) {
            let Clocked { server, clock } = case.lab.own(case.store(), &Settings::default())?;
            return Ok(Self { deployment: server.deployment(), _servers: Box::new(server), redis: None, clock });
        }
        let (mut servers, deployment) = case.own_servers(&[])?;
        let Clocked { server, clock } = servers.remove(0);
        Ok(Self { _servers: Box::new(servers), redis: Some(server), clock, deployment })
    }
}

/// Kleppmann, "How to do distributed locking" (2016), "Using time to solve consensus".
pub(super) const ONE_NODE: Scenario = Scenario {
    id: "S15",
    name: "clock jump on one node",
    title: "the clock jumps on the one node that two majorities share",
    steps: &[
        "Of five nodes, A reaches 1, 2 and 3, and B reaches 3, 4 and 5.",
        "A acquires the lock with a lease of one minute on nodes 1, 2 and 3. B tries, and node 3 refuses it.",
        "The wall clock of node 3 jumps forward by two minutes, so A's entry expires there.",
        "B acquires the lock on nodes 3, 4 and 5.",
        "A checks its guard, and acts if the guard says \"held\".",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::MAJORITY
        .or("this strategy does not use a majority of independent servers; S13 is this fault with one server")],
    expected: &[(
        Kind::REDLOCKS,
        Breaks("two majorities share at least one node, and this node grants the lock to both clients"),
    )],
    play: |case| one_node(case, None).boxed(),
};

pub(super) const ONE_NODE_FENCED: Scenario = Scenario {
    id: "S15+f",
    name: "clock jump, tokens checked",
    title: "as S15, but the resource checks fencing tokens",
    steps: &[
        "Of five nodes, A reaches 1, 2 and 3, and B reaches 3, 4 and 5.",
        "A acquires the lock with a lease of one minute, and reads the guarded counter. B tries, and is refused.",
        "The wall clock of node 3 jumps forward by two minutes. B gets the lock while A still holds it.",
        "B adds one to the counter with its token.",
        "A writes with its own, older token, and the resource refuses the write.",
    ],
    breaks_by: &[Anomaly::StaleWriteAccepted, Anomaly::LostUpdate],
    tolerated: &[Anomaly::RawOverlap, Anomaly::InLeaseOverlap],
    needs: &[
        need::MAJORITY
            .or("this strategy does not use a majority of independent servers; S13 is this fault with one server"),
        need::FENCING_TOKEN,
    ],
    expected: &[(
        Kind::REDLOCKS,
        Overlaps("node 3 keeps its last token for a day, and its clock went forward, so B's token is greater"),
    )],
    play: |case| one_node(case, Some(case.table(true))).boxed(),
};

async fn one_node(case: &Case<'_>, counter: Option<Resource>) -> Result<(), Failure> {
    let (nodes, deployment) = case.own_servers(&[])?;
    let a = case.contender_at("a", &deployment, Setup::lenient()).await?;
    let b = case.contender_at("b", &deployment, Setup::lenient()).await?;
    cut_off(&a, 3..5);
    cut_off(&b, 0..2);
    let held = a.acquire(LEASE).await?;
    let read = match &counter {
        Some(counter) => a.read(counter).await?,
        None => 0,
    };
    if b.try_acquire(case.long()).await?.is_some() {
        return Err("B got the lock before the clock jumped".into());
    }
    log_action_on_store("the third server's wall clock is set two minutes ahead");
    nodes[2].clock.step_wall_forward(Duration::from_secs(120))?;
    // B's first attempt may still be being undone, so B waits for the lock.
    let other = b.acquire(case.long()).await?;
    if let Some(counter) = &counter {
        b.increment(counter, &other).await?;
        a.write(counter, read + 1, &held).await?;
    }
    held.is_held().await?;
    Ok(())
}

fn cut_off(contender: &Contender, nodes: std::ops::Range<usize>) {
    for proxy in &contender.proxies()[nodes] {
        proxy.refuse_connections();
        Proxy::cut_connections(proxy);
    }
}
