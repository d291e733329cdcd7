//! Mutual exclusion: many contenders increment one counter.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use lock_core::backend::{Backend, Claim, Predecessors, Stop};
use lock_core::{FencingToken, LockKey, Mode, Result};
use tokio::task::JoinSet;

use super::expect::{expect, expect_so, expect_some, output, release_held};
use super::fixture::Fixture;
use super::steps::{assert_free, claim, claim_as, key, long};
use super::trial::Suite;

pub(super) const CONTENDERS: usize = 8;
pub(super) const ROUNDS: u64 = 6;

pub(super) fn trials(suite: &mut Suite) {
    let &mut Suite { excludes, .. } = suite;

    // Four clients with two tasks each. The counter is read and written in two steps with a pause between them, so two
    // holders at once would lose an update.
    suite.when(excludes, "exclusion::eight_contenders_lose_no_update", async |fixture| {
        let key = key("counter");
        let counter = Arc::new(Counter::default());
        let mut clients = Vec::new();
        for _ in 0..CONTENDERS / 2 {
            clients.push(fixture.connect().await);
        }
        let mut contenders = JoinSet::new();
        for contender in 0..CONTENDERS {
            let claims: Vec<_> = (0..ROUNDS).map(|_| claim(fixture, &key, long(fixture))).collect();
            contenders.spawn(contend(Arc::clone(&clients[contender / 2]), claims, Arc::clone(&counter)));
        }
        while let Some(ended) = contenders.join_next().await {
            output(ended)?;
        }
        counter.assert_value(&key, ROUNDS * CONTENDERS as u64);
        assert_free(fixture, &*clients[0], &key).await
    });
}

async fn contend(client: Arc<dyn Backend>, claims: Vec<Claim>, counter: Arc<Counter>) -> Result<()> {
    for claim in claims {
        let step = format!("wait for `{}`, without a stop", claim.key);
        let grant = expect_some(step, client.acquire(&claim, &Stop::new()).await?, "a grant");
        counter.add_one(&claim.key, grant.fencing_token).await;
        release_held(&*client, &grant).await?;
    }
    Ok(())
}

/// Runs one contender for each mode on the same key. The current holders must admit every new holder.
pub(super) async fn contend_in_modes(fixture: &dyn Fixture, modes: &[Mode]) -> Result<()> {
    let clients = [fixture.connect().await, fixture.connect().await];
    let key = key("contend");
    let at_work = Arc::new(Mutex::new(Vec::new()));
    let mut contenders = JoinSet::new();
    for (client, &mode) in clients.iter().cycle().zip(modes) {
        let claims: Vec<_> = (0..ROUNDS).map(|_| claim_as(fixture, &key, mode)).collect();
        contenders.spawn(work_beside(Arc::clone(client), claims, Arc::clone(&at_work)));
    }
    while let Some(ended) = contenders.join_next().await {
        output(ended)?;
    }
    assert_free(fixture, &*clients[0], &key).await
}

async fn work_beside(client: Arc<dyn Backend>, claims: Vec<Claim>, at_work: Arc<Mutex<Vec<Claim>>>) -> Result<()> {
    let at_work = || at_work.lock().unwrap_or_else(PoisonError::into_inner);
    for claim in claims {
        let step = format!("wait for `{}` ({})", claim.key, claim.mode);
        let grant = expect_some(&step, client.acquire(&claim, &Stop::new()).await?, "a grant");
        let others = {
            let mut at_work = at_work();
            let others: Predecessors = at_work.iter().map(|other| other.mode).collect();
            at_work.push(claim.clone());
            others
        };
        expect_so(step, others.admit(claim.mode), "holders that admit it", others);
        tokio::time::sleep(Duration::from_millis(5)).await;
        at_work().retain(|other| other.id != claim.id);
        release_held(&*client, &grant).await?;
    }
    Ok(())
}

/// A counter that needs a lock, and detects two holders at once.
#[derive(Debug, Default)]
pub(super) struct Counter {
    value: AtomicU64,
    entered: AtomicBool,
    last_token: AtomicU64,
}

impl Counter {
    /// Checks that no update was lost.
    pub(super) fn assert_value(&self, key: &LockKey, wanted: u64) {
        let step = format!("the counter that `{key}` guards, after all contenders");
        expect(step, &self.value.load(Ordering::SeqCst), &wanted);
    }

    /// Adds one. If the holder has a token, the token must be greater than that of the previous holder.
    pub(super) async fn add_one(&self, key: &LockKey, token: Option<FencingToken>) {
        let entered = self.entered.swap(true, Ordering::SeqCst);
        expect_so(format!("work under `{key}`"), !entered, "one holder", "two at once");
        if let Some(token) = token {
            let last = self.last_token.swap(token.value(), Ordering::SeqCst);
            let step = format!("token of a waiter for `{key}`");
            expect_so(step, last < token.value(), format!("more than {last}"), token);
        }
        let value = self.value.load(Ordering::SeqCst);
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
        self.value.store(value + 1, Ordering::SeqCst);
        self.entered.store(false, Ordering::SeqCst);
    }
}
