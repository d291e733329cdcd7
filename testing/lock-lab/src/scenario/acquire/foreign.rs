use futures_util::FutureExt;
use lock_testkit::RedisServer;
use lock_testkit::history::Anomaly;

use crate::contender::protocol::Answer;
use crate::failure::Failure;
use crate::scenario::Expected::{Breaks, CannotApply, Holds};
use crate::scenario::case::Case;
use crate::scenario::steps::take_if_free;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::{Kind, Store};

pub(super) const SAME_OWNER: Scenario = Scenario {
    id: "S09",
    name: "shared owner id",
    title: "two clients use the same owner id",
    steps: &[
        "A acquires the lock as owner 1, and reads the guarded counter.",
        "B also tries as owner 1. Such ids collide if they are host name and pid, which two containers can share.",
        "If B gets the lock, it adds one to the counter and releases the lock. If not, it undoes its attempt.",
        "C tries to acquire the lock, which A still holds.",
        "A writes the value that it read plus one, and releases the lock.",
    ],
    breaks_by: &[Anomaly::LostUpdate, Anomaly::Stolen, Anomaly::InLeaseOverlap],
    tolerated: &[],
    needs: &[],
    expected: &[
        (
            Kind::REENTRANT,
            Breaks("an owner may acquire its lock again, so both get it; let Hasp draw random 128-bit owner ids"),
        ),
        (Kind::ADVISORY, Holds("the lock belongs to a connection, and each acquisition has its own")),
        (Kind::ANY, Holds("the entry contains 128 random bits of the claim, and not the owner id")),
    ],
    play: |case| same_owner(case).boxed(),
};

async fn same_owner(case: &Case<'_>) -> Result<(), Failure> {
    const OWNER: u128 = 1;

    let counter = case.table(false);
    let a = case.contender("a").await?;
    let (b, c) = (case.separate_client(&a, "b").await?, case.separate_client(&a, "c").await?);
    let first = a.claim_for(case.long(), Some(OWNER));
    expect_granted(&first.try_acquire().await?)?;
    let read = a.read(&counter).await?;

    let second = b.claim_for(case.long(), Some(OWNER));
    match second.try_acquire().await? {
        Answer::Granted { .. } => {
            let value = b.read(&counter).await?;
            b.write_bare(&counter, value + 1).await?;
            second.release().await?;
        }
        Answer::Busy => drop(second.abandon().await?),
        other => return Err(format!("B tried to acquire the lock, and got the answer {other:?}").into()),
    }
    take_if_free(case, &c).await?;
    a.write_bare(&counter, read + 1).await?;
    first.release().await?;
    Ok(())
}

fn expect_granted(answer: &Answer) -> Result<(), Failure> {
    match answer {
        Answer::Granted { .. } => Ok(()),
        other => Err(format!("A tried to acquire the free lock, and got the answer {other:?}").into()),
    }
}

pub(super) const FOREIGN_VALUE: Scenario = Scenario {
    id: "S10",
    name: "foreign value under the key",
    title: "the lock's key contains a foreign value",
    steps: &[
        "A acquires the lock with a long lease.",
        "An application overwrites A's entry: with a list on Redis, with a text in the other stores.",
        "B tries to acquire the lock, and must not get it.",
        "The application overwrites the entry with an empty text, and B tries again.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER.or("the lock has no value that another program could overwrite")],
    expected: &[
        (
            Kind::KUBERNETES,
            Breaks("an unknown holder counts as another one, but an empty one means free, as it does for client-go"),
        ),
        (
            Kind::REDIS,
            Holds("a key of another type gives an error that names the key; an unknown text counts as another holder"),
        ),
        (Kind::ETCD, Holds("the order of the keys in the queue decides, and not their values")),
        (Kind::ZOOKEEPER, Holds("the order of the nodes decides, and not their data")),
        (Kind::ADVISORY, CannotApply("the lock is in the memory of the server, and no program can write to it")),
        (Kind::POSTGRES, Holds("an unknown claim counts as another holder")),
    ],
    play: |case| foreign_value(case).boxed(),
};

async fn foreign_value(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b) = (case.contender("a").await?, case.contender("b").await?);
    let _held = a.acquire(case.long()).await?;
    for value in ["user data", ""] {
        overwrite(case, value).await?;
        // B may get the answer "busy" or an error.
        drop(b.trying(case.long())?.outcome().await?);
    }
    Ok(())
}

/// Overwrites every entry of the lock in the store with `value`.
async fn overwrite(case: &Case<'_>, value: &str) -> Result<(), Failure> {
    let overwritten = match case.store() {
        Store::Redis | Store::Nodes => {
            let servers = case.lab.each_redis(case.store())?.iter();
            servers.map(|server| overwrite_redis(server, &case.key, value)).sum::<Result<_, _>>()?
        }
        Store::Postgres => {
            let name = format!("UPDATE hasp_lease SET claim = '{value}' WHERE name = '{}' RETURNING name", case.key);
            case.lab.postgres()?.query(&name)?.len()
        }
        Store::Kubernetes => {
            let url = case.servers()?.deployment().urls().concat();
            return lock_stores::client(case.store())?.control_plane()?.set_holder(&url, &case.key, value).await;
        }
        _ => case.consensus()?.overwrite(&case.servers()?.deployment().urls(), &case.key, value).await?,
    };
    if overwritten == 0 { Err("the store has no entry of the lock".into()) } else { Ok(()) }
}

/// Writes a list, or a text if `value` is empty.
fn overwrite_redis(server: &RedisServer, lock: &str, value: &str) -> Result<usize, Failure> {
    let keys: Vec<String> = server.command(&["KEYS", &format!("*{lock}*")])?;
    for key in &keys {
        server.command::<()>(&["DEL", key])?;
        let write = if value.is_empty() { "SET" } else { "LPUSH" };
        server.command::<()>(&[write, key, value])?;
    }
    Ok(keys.len())
}
