//! Wraps [`Memory`] and adds one flaw to its readers and permits.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::backend::{Backend, Claim, Grant, Guarantees, Inspection, Renew, Renewal, Stop, Undone, async_trait};
use lock_core::{FencingToken, LockKey, Mode, Release, Result};
use lock_memory::Memory;
use lock_testkit::suite::{Clock, Fixture};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    GrantsExclusively,
    TakesAWriterForAReader,
    GrantsAPermitTooMany,
    KeepsTheFirstSize,
    WritersDoNotQueue,
    ReadersWaitForLaterWriters,
    RenewsAllHolds,
    RenewsAnEndedHold,
    RenewsNothing,
    ReleasesTheGroup,
    AbandonsTheGroup,
    ForceReleasesOneHold,
    GivesHoldsNoNewToken,
}

pub(crate) const FLAWS: &[(Flaw, &[&str])] = &[
    (
        Flaw::GrantsExclusively,
        &[
            "shared::one_release_of_a_writer_admits_all_that_fit",
            "shared::inspect_counts_the_holds_and_list_names_the_key_once",
            "shared::a_repeated_claim_counts_once",
            "shared::a_reader_joins_when_the_writer_before_it_gives_up",
            "permit::they_reach_the_size_and_never_exceed_it",
            "permit::the_release_of_any_hold_admits_a_waiter",
            "permit::the_largest_size_is_granted_and_a_larger_one_refused",
        ],
    ),
    (
        Flaw::TakesAWriterForAReader,
        &[
            "shared::none_is_granted_beside_a_writer",
            "shared::a_stopped_waiter_leaves_nothing",
            "shared::six_readers_and_two_writers_never_overlap",
        ],
    ),
    (
        Flaw::GrantsAPermitTooMany,
        &[
            "permit::they_reach_the_size_and_never_exceed_it",
            "permit::one_release_admits_one_of_two_waiters",
            "permit::a_waiter_gets_one_after_its_ttl_and_not_before",
            "permit::seven_contenders_and_a_writer_never_exceed_the_size",
            "shared::readers_use_up_permits_but_have_no_limit",
        ],
    ),
    (Flaw::KeepsTheFirstSize, &["permit::each_claim_applies_its_own_size"]),
    (Flaw::WritersDoNotQueue, &["shared::a_reader_does_not_overtake_a_waiting_writer"]),
    (Flaw::ReadersWaitForLaterWriters, &["shared::a_reader_does_not_wait_for_a_later_writer"]),
    (
        Flaw::RenewsAllHolds,
        &[
            "shared::a_hold_ends_with_its_own_ttl_while_another_is_renewed",
            "shared::a_last_renewal_sets_the_end_of_one_hold",
        ],
    ),
    (
        Flaw::RenewsAnEndedHold,
        &[
            "permit::a_hold_ends_with_its_own_ttl_while_another_is_renewed",
            "shared::a_batch_renews_each_hold_and_no_released_one",
        ],
    ),
    (
        Flaw::RenewsNothing,
        &[
            "shared::a_renewal_keeps_writers_out_for_its_ttl",
            "shared::guards_of_one_process_hold_together_and_end_alone",
        ],
    ),
    (
        Flaw::ReleasesTheGroup,
        &[
            "shared::no_writer_enters_until_the_last_hold_is_released",
            "shared::the_group_ends_with_the_holds_that_are_left",
        ],
    ),
    (Flaw::AbandonsTheGroup, &["shared::abandon_ends_one_hold"]),
    (Flaw::ForceReleasesOneHold, &["permit::force_release_ends_all_holds_and_none_returns"]),
    (Flaw::GivesHoldsNoNewToken, &["shared::tokens_lie_between_those_of_the_writers"]),
];

/// Both the fixture and each of its clients.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    memory: Memory,
    flaw: Option<Flaw>,
    /// Every grant so far.
    grants: Arc<Mutex<Vec<Grant>>>,
}

impl Store {
    pub(crate) fn new(flaw: Option<Flaw>) -> Self {
        Self { memory: Memory::new(), flaw, grants: Arc::default() }
    }

    fn grants_of(&self, key: &LockKey) -> Vec<Grant> {
        let grants = self.grants.lock().expect("no trial panics here");
        grants.iter().filter(|grant| grant.claim.key == *key).cloned().collect()
    }

    fn altered(&self, claim: &Claim) -> Claim {
        claim.clone().with_mode(match (self.flaw, claim.mode) {
            (Some(Flaw::GrantsExclusively), _) => Mode::Exclusive,
            (Some(Flaw::TakesAWriterForAReader), Mode::Exclusive) => Mode::Shared,
            (Some(Flaw::GrantsAPermitTooMany), Mode::Permit { of }) => Mode::Permit { of: of.saturating_add(1) },
            (Some(Flaw::KeepsTheFirstSize), mode) => {
                self.grants_of(&claim.key).first().map_or(mode, |first| first.claim.mode)
            }
            (_, mode) => mode,
        })
    }

    fn note(&self, grant: Option<Grant>) -> Option<Grant> {
        let mut grant = grant?;
        if self.flaw == Some(Flaw::GivesHoldsNoNewToken) && !grant.claim.mode.is_exclusive() {
            grant.fencing_token = grant.fencing_token.map(|token| FencingToken::new(token.value() - 1));
        }
        self.grants.lock().expect("no trial panics here").push(grant.clone());
        Some(grant)
    }

    async fn renew_one(&self, renew: Renew<'_>) -> Result<Renewal> {
        let Renew { grant, ttl, .. } = renew;
        match self.flaw {
            Some(Flaw::RenewsNothing) => return Ok(Renewal::new(lock_core::Moment::now(), ttl)),
            Some(Flaw::RenewsAnEndedHold) => drop(self.memory.try_acquire(&grant.claim).await?),
            Some(Flaw::RenewsAllHolds) => {
                let all = self.grants_of(&grant.claim.key);
                let same = if renew.last { Renew::last } else { Renew::new };
                self.memory.renew(&all.iter().map(|grant| same(grant, ttl)).collect::<Vec<_>>()).await;
            }
            _ => {}
        }
        self.memory.renew(&[renew]).await.remove(0)
    }
}

#[async_trait]
impl Fixture for Store {
    fn name(&self) -> &'static str {
        "modes"
    }

    fn guarantees(&self) -> Guarantees {
        Memory::GUARANTEES
    }

    fn supports(&self, mode: Mode) -> bool {
        self.memory.supports(mode)
    }

    fn clock(&self) -> Clock {
        Clock::Virtual
    }

    async fn connect(&self) -> Arc<dyn Backend> {
        Arc::new(self.clone())
    }
}

#[async_trait]
impl Backend for Store {
    fn name(&self) -> &str {
        self.memory.name()
    }

    fn guarantees(&self) -> Guarantees {
        Memory::GUARANTEES
    }

    fn supports(&self, mode: Mode) -> bool {
        self.memory.supports(mode)
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        Ok(self.note(self.memory.try_acquire(&self.altered(claim)).await?))
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let polls = match self.flaw {
            Some(Flaw::WritersDoNotQueue) => claim.mode.is_exclusive(),
            Some(Flaw::ReadersWaitForLaterWriters) => claim.mode == Mode::Shared,
            _ => false,
        };
        if !polls {
            return Ok(self.note(self.memory.acquire(&self.altered(claim), stop).await?));
        }
        loop {
            let grant = self.try_acquire(claim).await?;
            if grant.is_some() || stop.is_fired() {
                return Ok(grant);
            }
            stop.report_waiting();
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let mut answers = Vec::new();
        for renew in batch {
            answers.push(self.renew_one(*renew).await);
        }
        answers
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        match self.flaw {
            Some(Flaw::ReleasesTheGroup) => self.memory.force_release(&grant.claim.key).await,
            _ => self.memory.release(grant).await,
        }
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        if self.flaw == Some(Flaw::AbandonsTheGroup) {
            self.memory.force_release(&claim.key).await?;
        }
        self.memory.abandon(claim).await
    }

    /// Without the waiters, because the trials would otherwise notice a flawed one only by its absence.
    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let mut seen = self.memory.inspect(key).await?;
        seen.waiters = None;
        Ok(seen)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        self.memory.list(prefix).await
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        match (self.flaw, self.grants_of(key).first()) {
            (Some(Flaw::ForceReleasesOneHold), Some(first)) => self.memory.release(first).await,
            _ => self.memory.force_release(key).await,
        }
    }

    async fn close(&self) -> Result<()> {
        self.memory.close().await
    }
}
