//! A store like S3: it can only read a record, and write it if its version is unchanged. Requests take virtual time.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{
    Backend, Claim, ClaimId, Fencing, Grant, Guarantees, Inspection, Renew, Renewal, Stop, Undone, WakeUp, async_trait,
};
use lock_core::{Effect, Error, ErrorKind, LockKey, Moment, Release, Result};
use lock_memory::Memory;
use lock_testkit::suite::{Clock, Fixture};
use tokio::time::sleep;

use crate::Flaws;

const NAME: &str = "versioned";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    /// This write has no condition.
    Unconditional(&'static str),
    /// A renewal sets only the expiry, without a condition.
    ProlongsAnyHolder,
    /// After a conflict, a renewal ignores the expiry that the other write has set.
    ShortensAfterAConflict,
    /// This operation takes `sent_at` after its write.
    CountsFromTheReply(&'static str),
}

pub(crate) const FLAWS: &Flaws<Flaw> = &[
    (Flaw::Unconditional("takeover"), &["race::an_expired_lock_goes_to_at_most_one_of_eight"]),
    (Flaw::Unconditional("acquire"), &["race::a_paused_acquire_leaves_the_next_holder_alone"]),
    (Flaw::Unconditional("renew"), &["race::a_paused_renewal_leaves_the_next_holder_alone"]),
    (Flaw::Unconditional("release"), &["race::a_paused_release_leaves_the_next_holder_alone"]),
    (Flaw::Unconditional("abandon"), &["race::a_paused_abandon_leaves_the_next_holder_alone"]),
    (Flaw::ProlongsAnyHolder, &["race::a_paused_renewal_leaves_the_next_holder_alone"]),
    (Flaw::ShortensAfterAConflict, &["race::an_overtaken_renewal_does_not_shorten_the_lease"]),
    (Flaw::CountsFromTheReply("acquire"), &["acquire::sent_at_is_before_the_reply"]),
    (Flaw::CountsFromTheReply("renew"), &["acquire::sent_at_is_before_the_reply"]),
];

/// A sound way to read and then write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Design {
    #[default]
    Plain,
    /// A read takes 400 ms, which is 200 times as long as a write.
    SlowReads,
    /// No other call can come between a read and its write.
    Transactions,
    /// A refused write is a transient error.
    ReportsConflicts,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Store {
    flaw: Option<Flaw>,
    design: Design,
    records: Arc<Mutex<HashMap<LockKey, Record>>>,
    transaction: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Record {
    version: u64,
    lease: Option<(ClaimId, Moment)>,
}

impl Record {
    fn holder(&self) -> Option<ClaimId> {
        self.lease.filter(|(_, end)| Moment::now() < *end).map(|(id, _)| id)
    }
}

impl Store {
    pub(crate) fn new(flaw: Option<Flaw>, design: Design) -> Self {
        Self { flaw, design, ..Self::default() }
    }

    async fn request<T: Send>(&self, key: &LockKey, act: impl FnOnce(&mut Record) -> T + Send) -> T {
        sleep(Duration::from_millis(1)).await;
        let answer = act(self.records.lock().expect("no request panics").entry(key.clone()).or_default());
        sleep(Duration::from_millis(1)).await;
        answer
    }

    /// Writes the next lease if the present holder `is_expected`, and returns when that write was sent.
    async fn change(
        &self,
        operation: &'static str,
        key: &LockKey,
        next: Option<(ClaimId, Duration)>,
        is_expected: impl Fn(Option<ClaimId>) -> bool + Send,
    ) -> Result<Option<Moment>> {
        let _transaction = if self.design == Design::Transactions { Some(self.transaction.lock().await) } else { None };
        for attempt in 0..if self.design == Design::ReportsConflicts { 1 } else { 8 } {
            if self.design == Design::SlowReads {
                sleep(Duration::from_millis(398)).await;
            }
            let (read, holder) = self.request(key, |record| (*record, record.holder())).await;
            if !is_expected(holder) {
                return Ok(None);
            }
            let write = if holder.is_none() && read.lease.is_some() { "takeover" } else { operation };
            let may_shorten =
                operation == "release_after" || attempt > 0 && self.flaw == Some(Flaw::ShortensAfterAConflict);
            let sent_at = Moment::now();
            let earliest_end = read.lease.filter(|_| !may_shorten).map_or(sent_at, |(_, end)| end);
            let is_written = self.request(key, |record| {
                let mut lease = next.map(|(id, ttl)| (id, Moment::now().saturating_add(ttl).max(earliest_end)));
                if write == "renew" && self.flaw == Some(Flaw::ProlongsAnyHolder) {
                    lease = record.holder().zip(lease.map(|(_, end)| end));
                } else if record.version != read.version && self.flaw != Some(Flaw::Unconditional(write)) {
                    return false;
                }
                *record = Record { version: record.version + 1, lease };
                true
            });
            if is_written.await {
                let is_late = self.flaw == Some(Flaw::CountsFromTheReply(operation));
                return Ok(Some(if is_late { Moment::now() } else { sent_at }));
            }
        }
        Err(Error::new(ErrorKind::Unavailable, Effect::None, NAME, operation, "the record keeps changing"))
    }

    async fn free(&self, operation: &'static str, key: &LockKey, claim: Option<ClaimId>) -> Result<Release> {
        let sent_at = self.change(operation, key, None, |holder| holder.is_some() && holder == claim).await?;
        Ok(sent_at.map_or(Release::NotHeld, |_| Release::Released))
    }

    async fn renew_one(self, Claim { key, id, .. }: Claim, ttl: Duration, last: bool) -> Result<Renewal> {
        let ttl = GUARANTEES.round_ttl(ttl, NAME, "renew").map_err(|error| error.with_key(&key))?;
        let operation = if last { "release_after" } else { "renew" };
        let sent_at = self.change(operation, &key, Some((id, ttl)), |holder| holder == Some(id)).await?;
        let lost = || Error::new(ErrorKind::Lost, Effect::None, NAME, "renew", "the lock is not held");
        sent_at.map(|sent_at| Renewal::new(sent_at, ttl)).ok_or_else(lost)
    }
}

const GUARANTEES: Guarantees = Guarantees {
    fencing: Fencing::None,
    fair: false,
    reentrant: false,
    wake_up: WakeUp::Poll,
    min_ttl: Duration::from_secs(1),
    ttl_step: Duration::from_millis(1),
    request_limit: Duration::from_secs(5),
    ..Memory::GUARANTEES
};

#[async_trait]
impl Backend for Store {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        GUARANTEES
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        let Claim { key, id, lease, .. } = claim;
        let ttl = GUARANTEES.round_ttl(lease.ttl(), NAME, "acquire").map_err(|error| error.with_key(key))?;
        let has_room = |holder: Option<ClaimId>| holder.is_none_or(|holder| holder == *id);
        let sent_at = self.change("acquire", key, Some((*id, ttl)), has_room).await?;
        Ok(sent_at.map(|sent_at| Grant::new(claim.clone(), sent_at, ttl)))
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let attempt = |grant: Option<Grant>| grant.map_or(Attempt::Busy { remaining: None }, Attempt::Granted);
        wait::poll(stop, Duration::from_millis(200), async || self.try_acquire(claim).await.map(attempt)).await
    }

    /// The first renewal runs in the caller's task, and the others beside it.
    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let start = |renew: &Renew<'_>| self.clone().renew_one(renew.grant.claim.clone(), renew.ttl, renew.last);
        let Some((first, others)) = batch.split_first() else { return Vec::new() };
        let others: Vec<_> = others.iter().map(|renew| tokio::spawn(start(renew))).collect();
        let mut answers = vec![start(first).await];
        for other in others {
            answers.push(other.await.expect("no renewal panics"));
        }
        answers
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        self.free("release", &grant.claim.key, Some(grant.claim.id)).await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        self.free("abandon", &claim.key, Some(claim.id)).await.map(|_| Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let record = self.request(key, |record| *record).await;
        let mut lock = Inspection::default();
        lock.held = record.holder().is_some();
        lock.remaining = record.lease.filter(|_| lock.held).map(|(_, end)| end.remaining());
        Ok(lock)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        let records = self.records.lock().expect("no request panics");
        let held = records.iter().filter(|(_, record)| record.holder().is_some()).map(|(key, _)| key);
        Ok(held.filter(|key| key.as_str().starts_with(prefix)).cloned().collect())
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        self.free("force_release", key, self.request(key, |record| record.holder()).await).await
    }

    async fn close(&self) -> Result<()> {
        Ok(())
    }
}

#[async_trait]
impl Fixture for Store {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        GUARANTEES
    }

    fn clock(&self) -> Clock {
        Clock::Virtual
    }

    async fn connect(&self) -> Arc<dyn Backend> {
        Arc::new(self.clone())
    }
}
