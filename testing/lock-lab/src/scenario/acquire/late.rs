use std::time::Duration;

use futures_util::FutureExt;
use lock_testkit::fault::Armed;
use lock_testkit::history::Anomaly;

use crate::contender::protocol::Answer;
use crate::contender::setup::Setup;
use crate::failure::Failure;
use crate::scenario::Expected::{Holds, Stuck};
use crate::scenario::case::Case;
use crate::scenario::requests::takes_the_lock;
use crate::scenario::steps::warm_up;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

/// For this reason, Jepsen's test of etcd revokes the lease of an acquire that failed (jepsen-io/etcd, `lock.clj`).
pub(super) const LATE_ACQUIRE: Scenario = Scenario {
    id: "S05",
    name: "acquire that arrives too late",
    title: "the acquire arrives after its client has given up",
    steps: &[
        "With the backend alone, which does not clean up, A tries to acquire the lock. The network delays the request.",
        "A gives up at its request timeout. The outcome is unknown to A, and A undoes nothing.",
        "The request arrives and takes the lock, although A no longer wants it. A is killed.",
        "Long after every lease has ended, a new client tries to acquire the lock.",
    ],
    breaks_by: &[Anomaly::Stuck],
    tolerated: &[],
    needs: &[need::SERVER],
    expected: &[
        (Kind::STUCK_BY_A_CRASH, Stuck("the late SETNX creates an entry, and no client sends its EXPIRE")),
        (|kind| kind == Kind::GetSet, Holds("the late entry contains its expiry time, and ends then")),
        (
            Kind::CONSENSUS,
            Holds("the late entry ends with its lease or session, or is refused because that has already ended"),
        ),
        (Kind::ADVISORY, Holds("the late lock belongs to a connection that A has closed, and ends with it")),
        (Kind::ANY, Holds("the late entry has a ttl, and ends with it (Hasp would remove it earlier)")),
    ],
    play: |case| late_acquire(case).boxed(),
};

async fn late_acquire(case: &Case<'_>) -> Result<(), Failure> {
    const REQUEST_LIMIT: Duration = Duration::from_millis(300);

    let a = case.contender_with("a", Setup::short_session().with_request_limit(REQUEST_LIMIT)).await?;
    warm_up(case, &a).await?;
    let late: Vec<_> = a.proxies().iter().map(|proxy| proxy.when(takes_the_lock(case)).hold_request()).collect();
    let answer = a.claim(case.short()).try_acquire().await?;
    if !matches!(answer, Answer::Error { without_effect: false, .. }) {
        return Err(format!("A's request was delayed, and A got the answer {answer:?}").into());
    }
    late.iter().for_each(Armed::release);
    // This request follows the late one on the same connections. When it is answered, the late one has arrived.
    a.inspect().await?;
    a.kill()?;
    case.probe_long_after().await
}
