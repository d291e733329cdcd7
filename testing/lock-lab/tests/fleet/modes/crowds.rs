//! Many claims for one key. The clients have their own connections, but run in this process.

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{try_join, try_join_all, try_join3};
use lock_core::backend::{Inspection, Predecessors};
use lock_core::{LockGuard, LockKey, Locks, Mode, Moment, Release, Result};
use lock_stores::Failure;
use lock_testkit::history::{Attempt, History, Hold};
use lock_testkit::support::{TEST_LIMIT, eventually};
use lock_testkit::tier::quick_or_full;
use tokio::time::{sleep, timeout};

use super::{POSTGRES, Stage, assert_safe, permit};
use crate::block_on;
use crate::store::{Servers, fresh_key, patient};

/// How often each client in a loop may overtake a queued claim, which can miss a turn on a busy machine.
const OVERTAKES: usize = 10;
/// Writers on PostgreSQL take a free lock without looking at the queue, so a waiter has only a chance at each release.
const OVERTAKES_BY_CHANCE: usize = 100;
/// The time for a waiter to enter wrongly.
const CHANCE: Duration = Duration::from_millis(50);

struct Crowd {
    key: String,
    clients: Vec<Locks>,
    history: History,
}

struct Held(LockGuard, Hold);

pub(super) fn busy_readers(stage: Stage, servers: &Servers) -> Result<(), Failure> {
    compete(stage, servers, 6, Mode::Shared, Mode::Exclusive)
}

pub(super) fn busy_writers(stage: Stage, servers: &Servers) -> Result<(), Failure> {
    compete(stage, servers, 4, Mode::Exclusive, Mode::Shared)
}

pub(super) fn readers_of_one_process(_: Stage, servers: &Servers) -> Result<(), Failure> {
    const READERS: u64 = 40;

    Crowd::play(servers, 3, async |crowd| {
        let first = crowd.acquire(0, Mode::Exclusive).await?;
        let read = async {
            let all = try_join_all((0..READERS).map(|_| crowd.acquire(1, Mode::Shared))).await?;
            try_join_all(all.into_iter().map(Held::release)).await
        };
        let write = async {
            crowd.until_waiters(READERS).await;
            let next = crowd.acquire(2, Mode::Exclusive).await?;
            next.release().await
        };
        let open = async {
            crowd.until_waiters(READERS + 1).await;
            first.release().await
        };
        // No reader releases before all have entered, so they would stall if the writer came between them.
        try_join3(read, write, open).await.map(drop)
    })
}

pub(super) fn sizes(_: Stage, servers: &Servers) -> Result<(), Failure> {
    const SIZES: [usize; 3] = [3, 5, 2];

    Crowd::play(servers, SIZES.len(), async |crowd| {
        // Each size takes all the permits that it gets.
        let mut all: Vec<Held> = Vec::new();
        for (client, mode) in SIZES.map(permit).into_iter().enumerate() {
            loop {
                let fits = Predecessors { writers: 0, others: all.len() }.admit(mode);
                let held = crowd.try_acquire(client, mode).await?;
                assert_eq!(held.is_some(), fits, "a {mode} beside {} holds", all.len());
                let Some(held) = held else { break };
                all.push(held);
            }
        }

        let mut smallest = pin!(crowd.acquire(2, permit(2)));
        fastrand::shuffle(&mut all);
        while !(Predecessors { writers: 0, others: all.len() }).admit(permit(2)) {
            assert!(timeout(CHANCE, &mut smallest).await.is_err(), "a permit of 2 beside {} holds", all.len());
            all.remove(0).release().await?;
        }
        all.push(smallest.await?);
        try_join_all(all.into_iter().map(Held::release)).await?;

        let task = async |client: usize| {
            for _ in 0..4 {
                crowd.acquire(client, permit(SIZES[client])).await?.work().await?;
            }
            Ok(())
        };
        try_join_all((0..3 * SIZES.len()).map(|number| task(number % SIZES.len()))).await.map(drop)
    })
}

pub(super) fn many_readers(stage: Stage, servers: &Servers) -> Result<(), Failure> {
    const CLIENTS: usize = 4;

    let count = quick_or_full(150, 1_000);
    Crowd::play(servers, CLIENTS + 1, async |crowd| {
        let started = Moment::now();
        let mut all = try_join_all((0..count).map(|number| crowd.acquire(number % CLIENTS, stage.reader()))).await?;
        let entered = Moment::now().saturating_duration_since(started);
        assert_eq!(crowd.inspect().await?.holders, Some(count as u64));
        assert!(crowd.try_acquire(CLIENTS, permit(count)).await?.is_none(), "a permit too many");

        let readers = async {
            crowd.until_waiters(u64::from(stage.has_queue())).await;
            let last = all.swap_remove(fastrand::usize(..all.len()));
            try_join_all(all.into_iter().map(Held::release)).await?;
            sleep(CHANCE).await;
            last.release().await
        };
        try_join(crowd.acquire(CLIENTS, Mode::Exclusive), readers).await?.0.release().await?;
        let ended = Moment::now().saturating_duration_since(started);
        println!("{}: {count} readers hold after {entered:.2?}, and the writer after {ended:.2?}", stage.name());
        Ok(())
    })
}

/// Clients acquire in a loop, while one with the `other` mode waits. A first holder keeps the lock until that one is
/// queued, so the count of the grants that overtake it does not depend on how long it needs to queue.
fn compete(stage: Stage, servers: &Servers, loops: usize, mode: Mode, other: Mode) -> Result<(), Failure> {
    let (first, last) = (loops, loops + 1);
    let limit = loops * if stage == POSTGRES && mode.is_exclusive() { OVERTAKES_BY_CHANCE } else { OVERTAKES };
    let (is_queued, is_served, overtakes) = (Cell::new(false), Cell::new(false), Cell::new(0));
    Crowd::play(servers, loops + 2, async |crowd| {
        let held = crowd.acquire(first, mode).await?;
        let repeat = async |client| {
            while !is_served.get() && overtakes.get() <= limit {
                let (is_later, held) = (is_queued.get(), crowd.acquire(client, mode).await?);
                overtakes.set(overtakes.get() + usize::from(is_later && !is_served.get()));
                held.work().await?;
            }
            Ok(())
        };
        let before = if mode.is_exclusive() { loops as u64 } else { 0 };
        let wait = async {
            crowd.until_waiters(before).await;
            sleep(CHANCE).await;
            let held = crowd.acquire(last, other).await?;
            is_served.set(true);
            held.release().await
        };
        let open = async {
            crowd.until_waiters(before + 1).await;
            is_queued.set(true);
            held.release().await
        };
        try_join(try_join_all((0..loops).map(repeat)), try_join(wait, open)).await.map(drop)
    })?;
    println!("{}: {} {mode} grants overtake a queued {other} claim", stage.name(), overtakes.get());
    assert!(overtakes.get() <= limit, "the {other} claim starves");
    Ok(())
}

impl Crowd {
    fn play(servers: &Servers, clients: usize, steps: impl AsyncFnOnce(&Self) -> Result<()>) -> Result<(), Failure> {
        let client = servers.client();
        block_on(async {
            let clients = try_join_all((0..clients).map(|_| client.connect(patient()))).await?;
            let crowd = Self { key: fresh_key(), clients, history: History::new() };
            let result = timeout(5 * TEST_LIMIT, steps(&crowd)).await;
            assert_safe(&crowd.history.events());
            result.map_err(|_| "the clients have stalled")??;
            assert!(!crowd.inspect().await?.held, "a hold is left");
            try_join_all(crowd.clients.iter().map(Locks::shutdown)).await?;
            Ok(())
        })
    }

    async fn acquire(&self, client: usize, mode: Mode) -> Result<Held> {
        let attempt = self.history.actor(client.to_string()).acquiring_in(&*self.key, mode);
        let guard = self.clients[client].lock(&self.key)?.with_mode(mode).acquire().await?;
        Ok(Held::new(attempt, guard))
    }

    async fn try_acquire(&self, client: usize, mode: Mode) -> Result<Option<Held>> {
        let attempt = self.history.actor(client.to_string()).acquiring_in(&*self.key, mode);
        let Some(guard) = self.clients[client].lock(&self.key)?.with_mode(mode).try_acquire().await? else {
            attempt.busy();
            return Ok(None);
        };
        Ok(Some(Held::new(attempt, guard)))
    }

    async fn inspect(&self) -> Result<Inspection> {
        self.clients[0].backend().inspect(&LockKey::new(&self.key)?).await
    }

    async fn until_waiters(&self, count: u64) {
        let is_reached = async || self.inspect().await.is_ok_and(|lock| lock.waiters.unwrap_or(0) >= count);
        eventually(&format!("{count} claims wait"), is_reached).await;
    }
}

impl Held {
    fn new(attempt: Attempt, guard: LockGuard) -> Self {
        let hold = attempt.granted(guard.fencing_token(), guard.deadline());
        Self(guard, hold)
    }

    /// The time varies, so that readers in a loop never leave the lock free by themselves.
    async fn work(self) -> Result<()> {
        sleep(Duration::from_millis(fastrand::u64(10..40))).await;
        self.release().await
    }

    async fn release(self) -> Result<()> {
        self.1.releasing();
        let answer = self.0.release().await?;
        self.1.released(answer);
        assert_eq!(answer, Release::Released);
        Ok(())
    }
}
