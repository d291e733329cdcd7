//! A store with lazy expiry: an expired entry stays in the table, as a row of SQLite or Postgres would, and every
//! operation has to compare the entry's end with the current time. A second table has a token counter for each key.
//! Each flaw is a missing comparison or a false guarantee.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{
    Backend, Claim, ClaimId, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, NodeFailure, OwnerCheck, Renew,
    Renewal, Stop, Undone, WakeUp, async_trait,
};
use lock_core::{Effect, Error, ErrorKind, FencingToken, Lease, LockKey, Moment, Release, Result};
use lock_testkit::suite::{Clock, Fixture};

const NAME: &str = "lazy";
const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    RenewsExpiredLocks,
    ReleasesExpiredLocks,
    ForceReleasesExpiredLocks,
    InspectsExpiredLocks,
    ListsExpiredLocks,
    ListsBySqlPattern,
    ListsByGlob,
    ListsCaseInsensitively,
    /// Each renewal sets the expiry, even to an earlier time.
    Shortens {
        reports_remaining: bool,
    },
    RenewsForAnHour,
    /// This is correct: a renewal may give a shorter ttl than requested, if it reports that.
    RenewsForAnHourAndReportsIt,
    GrantsAnHour,
    AcceptsATtlThatIsTooShortToHold,
    StoresTheCounterInTheLock,
    CountsInTheClient,
    ClaimsServerClockTokens,
    MintsTimeInMilliseconds,
}

pub(crate) const FLAWS: &[(Flaw, &[&str])] = &[
    (Flaw::RenewsExpiredLocks, &["renew::an_expired_grant_without_an_access_since_is_lost_and_never_recreated"]),
    (Flaw::ReleasesExpiredLocks, &["release::a_lock_whose_lease_has_ended_answers_not_held"]),
    (Flaw::ForceReleasesExpiredLocks, &["force_release::a_lock_whose_lease_has_ended_answers_not_held"]),
    (Flaw::InspectsExpiredLocks, &["inspect::a_lease_that_has_ended_is_seen_as_free"]),
    (Flaw::ListsExpiredLocks, &["list::a_lock_whose_lease_has_ended_is_not_listed"]),
    (Flaw::ListsBySqlPattern, &["list::every_held_key_that_begins_with_the_prefix_byte_for_byte_is_listed_once"]),
    (Flaw::ListsByGlob, &["list::every_held_key_that_begins_with_the_prefix_byte_for_byte_is_listed_once"]),
    (Flaw::ListsCaseInsensitively, &["list::every_held_key_that_begins_with_the_prefix_byte_for_byte_is_listed_once"]),
    (Flaw::Shortens { reports_remaining: true }, &["race::an_overtaken_renewal_does_not_shorten_the_lease"]),
    (Flaw::Shortens { reports_remaining: false }, &["race::an_overtaken_renewal_does_not_shorten_the_lease"]),
    (Flaw::RenewsForAnHour, &["renew::the_answer_is_what_the_store_gave"]),
    (Flaw::GrantsAnHour, &["acquire::the_grant_carries_the_ttl_that_the_store_gave_and_sent_at"]),
    (Flaw::AcceptsATtlThatIsTooShortToHold, &["lease::the_shortest_ttl_can_be_held"]),
    (
        Flaw::StoresTheCounterInTheLock,
        &["fencing::tokens_outlive_the_lock_and_its_clients", "fencing::tokens_strictly_grow_over_hand_overs"],
    ),
    (Flaw::CountsInTheClient, &["fencing::tokens_outlive_the_lock_and_its_clients"]),
    (Flaw::ClaimsServerClockTokens, &["fencing::a_new_name_gets_the_servers_time"]),
    (Flaw::MintsTimeInMilliseconds, &["fencing::a_new_name_gets_the_servers_time"]),
];

/// The fixture: one table, whose clients all have the same flaw.
pub(crate) struct Store {
    flaw: Option<Flaw>,
    table: Arc<Mutex<Table>>,
}

impl Store {
    pub(crate) fn new(flaw: Option<Flaw>) -> Self {
        Self { flaw, table: Arc::default() }
    }

    fn client(&self) -> LazyStore {
        LazyStore { flaw: self.flaw, table: Arc::clone(&self.table), grants: AtomicU64::new(0) }
    }
}

#[async_trait]
impl Fixture for Store {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        self.client().guarantees()
    }

    fn clock(&self) -> Clock {
        Clock::Virtual
    }

    async fn connect(&self) -> Arc<dyn Backend> {
        Arc::new(self.client())
    }
}

#[derive(Debug, Default)]
struct Table {
    rows: BTreeMap<LockKey, Row>,
    last_tokens: HashMap<LockKey, u64>,
}

#[derive(Debug)]
struct Row {
    claim: Claim,
    ends: Moment,
    token: u64,
}

impl Table {
    /// The row of a held lock. With `expired`, this also finds an expired row.
    fn row(&mut self, key: &LockKey, expired: bool) -> Option<&mut Row> {
        let now = Moment::now();
        self.rows.get_mut(key).filter(|row| expired || row.ends > now)
    }

    fn row_of(&mut self, key: &LockKey, claim: ClaimId, expired: bool) -> Option<&mut Row> {
        self.row(key, expired).filter(|row| row.claim.id == claim)
    }
}

#[derive(Debug)]
struct LazyStore {
    flaw: Option<Flaw>,
    table: Arc<Mutex<Table>>,
    /// Used only with [`Flaw::CountsInTheClient`].
    grants: AtomicU64,
}

impl LazyStore {
    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn min_ttl(&self) -> Duration {
        Duration::from_millis(if self.has(Flaw::AcceptsATtlThatIsTooShortToHold) { 1 } else { 10 })
    }

    /// The ttl, rounded up to the store's unit.
    fn checked(&self, ttl: Duration, operation: &'static str, key: &LockKey) -> Result<Duration> {
        if !(self.min_ttl()..=Lease::MAX_TTL).contains(&ttl) {
            let message = format!("a ttl of {ttl:?} is out of range");
            return Err(Error::new(ErrorKind::InvalidInput, Effect::None, NAME, operation, message).with_key(key));
        }
        Ok(Duration::from_millis(ttl.as_nanos().div_ceil(1_000_000).try_into().expect("below a year")))
    }

    fn attempt(&self, claim: &Claim) -> Result<Attempt> {
        let ttl = self.checked(claim.lease.ttl(), "acquire", &claim.key)?;
        let now = Moment::now();
        let mut table = self.table();
        let token = match table.row(&claim.key, false) {
            Some(row) if row.claim.id != claim.id => {
                return Ok(Attempt::Busy { remaining: Some(row.ends.saturating_duration_since(now)) });
            }
            Some(row) => row.token,
            None => self.mint(&mut table, &claim.key),
        };
        let kept = if self.has(Flaw::GrantsAnHour) { ttl.min(HOUR) } else { ttl };
        table.rows.insert(claim.key.clone(), Row { claim: claim.clone(), ends: now.saturating_add(kept), token });
        Ok(Attempt::Granted(Grant::new(claim.clone(), now, ttl).with_fencing_token(FencingToken::new(token))))
    }

    fn mint(&self, table: &mut Table, key: &LockKey) -> u64 {
        if self.has(Flaw::CountsInTheClient) {
            return self.grants.fetch_add(1, Ordering::Relaxed) + 1;
        }
        let last = table.last_tokens.entry(key.clone()).or_default();
        *last += 1;
        if self.has(Flaw::MintsTimeInMilliseconds) {
            let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is not before 1970");
            *last = (*last).max(u64::try_from(since_1970.as_millis()).expect("far below 2^64"));
        }
        *last
    }

    /// Deletes the row if it was `found`.
    fn delete(&self, table: &mut Table, key: &LockKey, found: bool) -> Release {
        if !found {
            return Release::NotHeld;
        }
        table.rows.remove(key);
        if self.has(Flaw::StoresTheCounterInTheLock) {
            table.last_tokens.remove(key);
        }
        Release::Released
    }

    fn renew_one(&self, &Renew { grant, ttl, last, .. }: &Renew<'_>) -> Result<Renewal> {
        let ttl = self.checked(ttl, "renew", &grant.claim.key)?;
        let now = Moment::now();
        let kept = match self.flaw {
            Some(Flaw::RenewsForAnHour | Flaw::RenewsForAnHourAndReportsIt) => ttl.min(HOUR),
            _ => ttl,
        };
        let claim = &grant.claim;
        let mut table = self.table();
        let Some(row) = table.row_of(&claim.key, claim.id, self.has(Flaw::RenewsExpiredLocks)) else {
            let message = "this claim no longer holds the lock";
            return Err(Error::new(ErrorKind::Lost, Effect::None, NAME, "renew", message).with_key(&claim.key));
        };
        let ends = now.saturating_add(kept);
        row.ends = if last || matches!(self.flaw, Some(Flaw::Shortens { .. })) { ends } else { ends.max(row.ends) };
        Ok(Renewal::new(now, if self.has(Flaw::RenewsForAnHour) { ttl } else { kept }))
    }

    fn begins_with(&self, key: &str, prefix: &str) -> bool {
        match self.flaw {
            Some(Flaw::ListsBySqlPattern) => matches(key, prefix, '%', '_'),
            Some(Flaw::ListsByGlob) => matches(key, prefix, '*', '?'),
            Some(Flaw::ListsCaseInsensitively) => key.to_lowercase().starts_with(&prefix.to_lowercase()),
            _ => key.starts_with(prefix),
        }
    }
}

/// Whether a text begins with a match of the pattern. In the pattern, `any` stands for any text and `one` for any
/// character.
fn matches(text: &str, pattern: &str, any: char, one: char) -> bool {
    let Some(first) = pattern.chars().next() else { return true };
    let rest = &pattern[first.len_utf8()..];
    if first == any {
        return text.char_indices().any(|(at, _)| matches(&text[at..], rest, any, one)) || rest.is_empty();
    }
    let mut chars = text.chars();
    chars.next().is_some_and(|char| first == one || first == char) && matches(chars.as_str(), rest, any, one)
}

#[async_trait]
impl Backend for LazyStore {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        let timed = self.has(Flaw::ClaimsServerClockTokens) || self.has(Flaw::MintsTimeInMilliseconds);
        Guarantees {
            exclusion: Exclusion::WhileLeaseHolds,
            fencing: if timed { Fencing::ServerClock } else { Fencing::StoredCounter },
            fair: false,
            reentrant: false,
            idempotent_acquire: true,
            release_check: OwnerCheck::Atomic,
            renew_check: OwnerCheck::Atomic,
            frees_after_crash: true,
            trusts_client_clock: false,
            wake_up: WakeUp::Poll,
            node_failure: NodeFailure::LosesLocks,
            expiry: Expiry::Entry,
            outlives_client: true,
            min_ttl: self.min_ttl(),
            ttl_step: Duration::from_millis(1),
            request_limit: Duration::ZERO,
        }
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        Ok(match self.attempt(claim)? {
            Attempt::Granted(grant) => Some(grant),
            Attempt::Busy { .. } => None,
        })
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        wait::poll(stop, Duration::from_millis(50), async || self.attempt(claim)).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        batch.iter().map(|renew| self.renew_one(renew)).collect()
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        let Claim { key, id, .. } = &grant.claim;
        let mut table = self.table();
        let found = table.row_of(key, *id, self.has(Flaw::ReleasesExpiredLocks)).is_some();
        Ok(self.delete(&mut table, key, found))
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        let mut table = self.table();
        let found = table.row_of(&claim.key, claim.id, false).is_some();
        let _released_or_not_held = self.delete(&mut table, &claim.key, found);
        Ok(Undone::Settled)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let mut seen = Inspection::default();
        if let Some(row) = self.table().row(key, self.has(Flaw::InspectsExpiredLocks)) {
            seen.held = true;
            seen.holder = Some(format!("{:032x}", row.claim.id.bits()));
            seen.label = row.claim.label.as_deref().map(str::to_owned);
            seen.fencing_token = Some(FencingToken::new(row.token));
            seen.remaining = (!self.has(Flaw::Shortens { reports_remaining: false })).then(|| row.ends.remaining());
        }
        Ok(seen)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        let now = Moment::now();
        let table = self.table();
        let held = table.rows.iter().filter(|(_, row)| row.ends > now || self.has(Flaw::ListsExpiredLocks));
        Ok(held.map(|(key, _)| key).filter(|key| self.begins_with(key.as_str(), prefix)).cloned().collect())
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        let mut table = self.table();
        let found = table.row(key, self.has(Flaw::ForceReleasesExpiredLocks)).is_some();
        Ok(self.delete(&mut table, key, found))
    }

    async fn close(&self) -> Result<()> {
        Ok(())
    }
}
