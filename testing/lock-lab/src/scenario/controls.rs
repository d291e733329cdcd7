//! The controls. Every strategy must hold in them; if one does not, the lab itself is wrong.

use futures_util::FutureExt;
use futures_util::future::try_join_all;
use lock_core::Lease;
use lock_testkit::fault::{Armed, Request};
use lock_testkit::history::Anomaly;

use crate::contender::Contender;
use crate::contender::client::RemoteClient;
use crate::contender::protocol::Answer;
use crate::contender::resource::Resource;
use crate::contender::setup::STEP_LIMIT;
use crate::failure::Failure;
use crate::scenario::Expected::Holds;
use crate::scenario::case::Case;
use crate::scenario::steps::all_seen;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::{Kind, Store};

pub(super) const ALL: &[Scenario] = &[NO_FAULT, LATE_MAJORITY];

const NO_FAULT: Scenario = Scenario {
    id: "C1",
    name: "no fault at all",
    title: "three clients increment a counter, without any fault",
    steps: &[
        "Five times each, A, B and C acquire the lock, read a counter, write it plus one, and release the lock.",
        "The counter must then be 15, and no two clients may have held the lock at the same time.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap, Anomaly::LostUpdate],
    tolerated: &[],
    needs: &[],
    expected: &[(Kind::ANY, Holds("without a fault, every strategy lets only one client hold the lock at a time"))],
    play: |case| no_fault(case).boxed(),
};

async fn no_fault(case: &Case<'_>) -> Result<(), Failure> {
    const ROUNDS: u64 = 5;

    // If the locks are in a table of the process, all clients must be in that process.
    let mut processes = vec![case.contender("a").await?];
    let mut clients = vec![(*processes[0]).clone()];
    for name in ["b", "c"] {
        if case.store() == Store::Process {
            clients.push(processes[0].client(name).await?);
        } else {
            let process: Contender = case.contender(name).await?;
            clients.push((*process).clone());
            processes.push(process);
        }
    }
    let counter = case.table(false);
    try_join_all(clients.iter().map(|client| increment_times(client, &counter, ROUNDS, case.long()))).await?;
    let counted = clients[0].read(&counter).await?;
    if counted != ROUNDS * 3 {
        return Err(
            format!("the counter is {counted} after fifteen increments, and the history does not show why").into()
        );
    }
    Ok(())
}

async fn increment_times(client: &RemoteClient, counter: &Resource, rounds: u64, lease: Lease) -> Result<(), Failure> {
    for _ in 0..rounds {
        let held = client.acquire(lease).await?;
        client.increment(counter, &held).await?;
        held.release().await?;
    }
    Ok(())
}

const LATE_MAJORITY: Scenario = Scenario {
    id: "C3",
    name: "late replies of a majority",
    title: "the replies of a majority arrive after the lease has ended",
    steps: &[
        "A tries to acquire the lock with a short lease. All nodes grant it, but the network delays their replies.",
        "The lease ends in the store, and B acquires the lock.",
        "The replies reach A. Its lease counts from when it sent the request, so A must know that it has no lock.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[],
    needs: &[need::SERVER, need::MAJORITY.or("this strategy does not use a majority; S06 delays its single reply")],
    expected: &[(
        Kind::REDLOCKS,
        Holds("the lease counts from the first request, so it has already ended when the replies arrive"),
    )],
    play: |case| late_majority(case).boxed(),
};

async fn late_majority(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b) = (case.contender("a").await?, case.contender("b").await?);
    let late: Vec<_> =
        a.proxies().iter().map(|proxy| proxy.when(Request::any().with_part(&case.key)).hold_reply()).collect();
    let mut trying = a.acquiring(case.short(), STEP_LIMIT)?;
    all_seen(&late).await;
    let other = b.acquire(case.long()).await?;
    let requests = || -> u64 { a.proxies().iter().map(|proxy| proxy.count("EVALSHA")).sum() };
    let requests_before = requests();
    late.iter().for_each(Armed::release);
    // A either holds the lock, or undoes this attempt and tries again while B holds the lock.
    case.until("A had decided", || Ok(trying.is_answered() || requests() > requests_before)).await?;
    trying.cancel().await?;
    match other.release().await? {
        Answer::Released => Ok(()),
        answer => Err(format!("B released the lock, and got the answer {answer:?}").into()),
    }
}
