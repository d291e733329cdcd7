use std::fs;
use std::time::Duration;

use futures_util::FutureExt;
use lock_stores::adapter::{Feature, Running, Settings};
use lock_testkit::history::Anomaly;
use lock_testkit::{EtcdCluster, EtcdSnapshot};

use super::servers::Servers;
use crate::contender::Contender;
use crate::contender::handles::RemoteHold;
use crate::contender::resource::Resource;
use crate::contender::setup::Setup;
use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::scenario::Expected::{Breaks, Holds};
use crate::scenario::case::Case;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::{Kind, Store};

/// etcd's revision can also fall after a crash during a compaction. The lab cannot force that, but a restored snapshot
/// has the same effect.
pub(super) const DATA_LOST: Scenario = Scenario {
    id: "S43",
    name: "store loses its last token",
    title: "the store loses its last token, but the resource remembers it",
    steps: &[
        "A acquires the lock several times. It writes to the guarded counter with its last token, and releases.",
        "A new store replaces the old one: etcd is restored from an older snapshot, the others are empty.",
        "B acquires the lock there, and writes to the counter, which remembers A's token.",
    ],
    breaks_by: &[Anomaly::TokenRegression],
    tolerated: &[],
    needs: &[need::SERVER, need::FENCING_TOKEN],
    expected: &[
        (
            Kind::KUBERNETES,
            Breaks("the versions of a new cluster start again, so the counter refuses B and later holders"),
        ),
        (
            |kind| Kind::REDIS(kind) || Kind::POSTGRES(kind),
            Holds("a token is never less than the server's time, so it grows even if the last token is lost"),
        ),
        (
            Kind::ETCD,
            Breaks("revisions restart from the snapshot, so the counter refuses B and later holders for a long time"),
        ),
        (
            Kind::ZOOKEEPER,
            Breaks(
                "an empty ensemble counts from one again, so the counter refuses B and later holders for a long time",
            ),
        ),
    ],
    play: |case| data_lost(case, Duration::ZERO).boxed(),
};

pub(super) const CLOCK_BACK: Scenario = Scenario {
    id: "S43clock",
    name: "lost token, clock behind",
    title: "as S43, but the new server's clock is behind",
    steps: &[
        "A acquires the lock several times. It writes to the guarded counter with its last token, and releases.",
        "An empty server replaces each old one. Its wall clock is a minute behind.",
        "B acquires the lock there, and writes to the counter, which remembers A's token.",
    ],
    breaks_by: &[Anomaly::TokenRegression],
    tolerated: &[],
    needs: &[
        need::SERVER,
        need::FENCING_TOKEN,
        need::WALL_CLOCK.or("this strategy's tokens do not come from a clock; S43 loses their source"),
    ],
    expected: &[(
        |kind| Kind::REDIS(kind) || Kind::POSTGRES(kind),
        Breaks("the last token is lost and the clock is behind, so the counter refuses every holder for a minute"),
    )],
    play: |case| data_lost(case, BEHIND).boxed(),
};

pub(super) const BOTH_RESET: Scenario = Scenario {
    id: "S43reset",
    name: "tokens and resource start again",
    title: "the source of tokens goes back, and so does the resource",
    steps: &[
        "A acquires the lock several times. While it holds the lock, it reads the guarded counter, and is paused.",
        "The store is replaced as in S43, and the counter by an empty one. (Redis, PostgreSQL: a slow clock.)",
        "B acquires the lock, adds one to the counter with its token, and releases the lock.",
        "A resumes, and writes the value that it read plus one. A's token is older than B's, but greater.",
    ],
    breaks_by: &[Anomaly::LostUpdate],
    tolerated: &[Anomaly::RawOverlap, Anomaly::InLeaseOverlap, Anomaly::TokenRegression],
    needs: &[need::SERVER, need::FENCING_TOKEN],
    expected: &[(
        Kind::ANY,
        Breaks("a greater token means a newer holder only for as long as the source of tokens never goes back"),
    )],
    play: |case| both_reset(case).boxed(),
};

/// How far the clock of a replacement server is behind.
const BEHIND: Duration = Duration::from_secs(60);

async fn data_lost(case: &Case<'_>, behind: Duration) -> Result<(), Failure> {
    let (counter, stores) = (case.table(true), Stores::start(case, behind)?);
    let (a, held) = holder(case, &stores).await?;
    a.increment(&counter, &held).await?;
    held.release().await?;
    let b = case.contender_at("b", &stores.after, Setup::lenient()).await?;
    let held = b.acquire(case.long()).await?;
    b.increment(&counter, &held).await?;
    held.release().await?;
    Ok(())
}

async fn both_reset(case: &Case<'_>) -> Result<(), Failure> {
    let (counter, stores) = (case.table(true), Stores::start(case, BEHIND)?);
    let (a, held) = holder(case, &stores).await?;
    let read = a.read(&counter).await?;
    a.stop()?;
    if let Resource::Sqlite { file, .. } = &counter {
        fs::remove_file(file)?;
    }
    let b = case.contender_at("b", &stores.after, Setup::lenient()).await?;
    let other = b.acquire(case.long()).await?;
    b.increment(&counter, &other).await?;
    other.release().await?;
    a.cont()?;
    a.write(&counter, read + 1, &held).await?;
    Ok(())
}

/// A, which holds the lock after several earlier acquisitions. Each of them has increased the counter of a store that
/// counts.
async fn holder(case: &Case<'_>, stores: &Stores) -> Result<(Contender, RemoteHold), Failure> {
    // An API server writes a few times by itself.
    let times = if Kind::KUBERNETES(case.kind()) { 30 } else { 5 };

    let a = case.contender_at("a", &stores.before, Setup::lenient()).await?;
    for _ in 1..times {
        a.acquire(case.long()).await?.release().await?;
    }
    let held = a.acquire(case.long()).await?;
    Ok((a, held))
}

/// A store and its replacement.
struct Stores {
    before: Deployment,
    after: Deployment,
    _servers: Box<dyn Send + Sync>,
}

impl Stores {
    /// Starts both. The replacement does not get any later change of the first store.
    fn start(case: &Case<'_>, behind: Duration) -> Result<Self, Failure> {
        let settings = Settings::default();
        match case.store() {
            Store::Redis | Store::Nodes => {
                let (before, after) = (Servers::start(case, &[])?, Servers::start(case, &[])?);
                after.all().try_for_each(|server| server.clock.step_wall_back(behind))?;
                Ok(Self { before: before.deployment(), after: after.deployment(), _servers: Box::new((before, after)) })
            }
            store if store.has(Feature::WallClock) => {
                let (before, after) = (case.lab.own(store, &settings)?, case.lab.own(store, &settings)?);
                after.clock.step_wall_back(behind)?;
                let [first, second] = [&before, &after].map(|own| own.server.deployment());
                Ok(Self { before: first, after: second, _servers: Box::new((before, after)) })
            }
            Store::Etcd => {
                let before = case.lab.deployment(Store::Etcd)?;
                let after = restored(case)?;
                Ok(Self { before, after: after.deployment(), _servers: Box::new(after) })
            }
            store => {
                let (before, after) = (case.lab.deployment(store)?, (store.adapter().start)(&settings)?);
                Ok(Self { before, after: after.deployment(), _servers: Box::new(after) })
            }
        }
    }
}

/// A new etcd, restored from a snapshot of the lab's etcd.
fn restored(case: &Case<'_>) -> Result<EtcdCluster, Failure> {
    let file = |kind| case.lab.folder().join(format!("{}.{kind}", case.key));
    Ok(EtcdSnapshot::save(case.lab.etcd()?.member(0), &file("snapshot"))?.restore(&file("etcd"))?)
}
