//! Wraps [`Memory`] and adds one flaw. Published lock libraries have had each of these flaws.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{
    Backend, Claim, Exclusion, Fencing, Grant, Guarantees, Inspection, OwnerCheck, Renew, Renewal, Stop, Undone,
    async_trait,
};
use lock_core::{ErrorKind, FencingToken, Lease, LockKey, Moment, Owner, Release, Result};
use lock_memory::Memory;
use lock_testkit::suite::{Clock, Fixture};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    GrantsEveryRequest,
    CountsARepeatTwice,
    KnowsAnOwnerByItsLastClaim,
    KnowsHalfOfAnOwner,
    RefusesARepeat,
    AcceptsAnyTtl,
    HasAnotherName,
    ExpiresAfterHalfTheTtl,
    NeverExpires,
    CountsTheLeaseFromTheReply,
    StaysInTheQueueAfterStop,
    DropsAGrantThatArrivesAfterStop,
    NeverReportsThatItWaits,
    PollsAndOvertakes,
    PollsEachMillisecond,
    WaitsForItself,
    RenewsAFewAtOnce,
    RenewsByAdding,
    RenewsByRecreating,
    NeverShortensATtl,
    RenewsWithoutComparing,
    RenewsAReleasedHold,
    AnswersRenewalsBackwards,
    ReleasesWithoutComparing,
    ReleasesTwice,
    ReleasesAllLocksWhenClosed,
    AbandonsWithoutComparing,
    AbandonsNothing,
    AbandonsOnlyWhatIsHeld,
    RemovesBraces,
    ListsNeighbours,
    ForceReleasesNothing,
    ForceReleasesNeighbours,
    ForceReleasesUnseen,
    InspectsFreeLocksAsHeld,
    MintsATokenForEachReply,
    MintsOneToken,
    /// The backend is correct, but its guarantees say that it is not. Trials also check weaknesses that guarantees
    /// state.
    ClaimsTooLittle,
}

pub(crate) const FLAWS: &[(Flaw, &[&str])] = &[
    (
        Flaw::GrantsEveryRequest,
        &["acquire::a_free_lock_is_granted_and_a_held_one_is_not", "exclusion::eight_contenders_lose_no_update"],
    ),
    (
        Flaw::CountsARepeatTwice,
        &[
            "acquire::the_same_claim_again_finds_its_own_grant_and_counts_once",
            "acquire::the_same_claim_again_after_a_renewal_counts_once",
        ],
    ),
    (Flaw::KnowsAnOwnerByItsLastClaim, &["acquire::a_shorter_re_entry_does_not_shorten_the_lease"]),
    (Flaw::KnowsHalfOfAnOwner, &["acquire::owners_that_differ_in_one_bit_are_distinct"]),
    (
        Flaw::RefusesARepeat,
        &[
            "acquire::the_same_claim_again_finds_its_own_grant_and_counts_once",
            "acquire::the_same_claim_again_restarts_its_ttl",
        ],
    ),
    (Flaw::AcceptsAnyTtl, &["acquire::a_ttl_that_the_store_cannot_keep_is_refused"]),
    (Flaw::HasAnotherName, &["acquire::a_ttl_that_the_store_cannot_keep_is_refused"]),
    (
        Flaw::ExpiresAfterHalfTheTtl,
        &[
            "acquire::the_grant_carries_the_ttl_that_the_store_gave_and_sent_at",
            "acquire::the_lock_is_taken_until_the_deadline_and_no_longer",
            "wait::the_end_of_the_holders_lease_is_noticed_without_any_message",
        ],
    ),
    (
        Flaw::NeverExpires,
        &[
            "acquire::the_lock_is_taken_until_the_deadline_and_no_longer",
            "wait::the_end_of_the_holders_lease_is_noticed_without_any_message",
            "inspect::a_lease_that_has_ended_is_seen_as_free",
        ],
    ),
    (Flaw::CountsTheLeaseFromTheReply, &["acquire::the_grant_carries_the_ttl_that_the_store_gave_and_sent_at"]),
    (Flaw::StaysInTheQueueAfterStop, &["wait::none_only_after_stop_and_then_the_queue_entry_is_removed"]),
    (Flaw::DropsAGrantThatArrivesAfterStop, &["wait::a_grant_on_its_way_when_stop_comes_is_returned"]),
    (Flaw::NeverReportsThatItWaits, &["wait::waiting_is_reported_once_the_store_has_answered_busy"]),
    (
        Flaw::PollsAndOvertakes,
        &[
            "wait::a_try_does_not_overtake_a_waiter",
            "wait::a_release_notifies_a_waiter",
            "force_release::a_waiter_is_notified",
        ],
    ),
    (Flaw::PollsEachMillisecond, &["wait::an_idle_waiter_rarely_wakes_up"]),
    (
        Flaw::WaitsForItself,
        &["wait::waiters_of_one_owner_are_served_together", "wait::the_same_claim_again_finds_its_own_grant"],
    ),
    (Flaw::RenewsAFewAtOnce, &["renew::the_largest_batch_of_the_driver_is_renewed"]),
    (Flaw::RenewsByAdding, &["renew::the_new_ttl_replaces_the_old_one_and_is_never_added_to_it"]),
    (
        Flaw::RenewsByRecreating,
        &[
            "renew::an_expired_grant_is_lost_and_never_recreated",
            "force_release::the_former_holders_renewal_answers_lost",
        ],
    ),
    (
        Flaw::NeverShortensATtl,
        &[
            "last_renewal::the_lock_outlives_its_client_for_exactly_the_ttl",
            "last_renewal::a_waiter_gets_the_lock_when_the_ttl_is_over",
            "last_renewal::a_delayed_release_frees_the_lock_after_the_delay",
        ],
    ),
    (
        Flaw::ReleasesAllLocksWhenClosed,
        &[
            "last_renewal::the_lock_outlives_its_client_for_exactly_the_ttl",
            "last_renewal::a_delayed_release_frees_the_lock_after_the_delay",
        ],
    ),
    (Flaw::RenewsWithoutComparing, &["renew::a_lock_that_another_has_taken_is_lost_and_left_alone"]),
    (Flaw::RenewsAReleasedHold, &["renew::a_released_hold_of_a_reentrant_lock_is_lost"]),
    (
        Flaw::AnswersRenewalsBackwards,
        &["renew::one_failed_renewal_does_not_fail_the_others", "renew::a_large_batch_is_answered_in_order"],
    ),
    (
        Flaw::ReleasesWithoutComparing,
        &[
            "release::a_lock_that_another_has_taken_is_left_alone",
            "release::a_second_one_changes_nothing",
            "release::one_ends_one_hold_of_a_reentrant_lock",
        ],
    ),
    (Flaw::ReleasesTwice, &["release::a_second_one_answers_not_held", "release::a_second_one_changes_nothing"]),
    (
        Flaw::AbandonsWithoutComparing,
        &[
            "abandon::the_lock_of_another_holder_is_left_alone",
            "abandon::it_may_be_repeated",
            "abandon::another_claim_of_the_owner_remains",
        ],
    ),
    (
        Flaw::AbandonsNothing,
        &["abandon::what_the_claim_holds_is_free_afterwards", "abandon::a_waiter_gets_an_abandoned_lock"],
    ),
    (Flaw::AbandonsOnlyWhatIsHeld, &["abandon::the_claim_of_a_stalled_wait_leaves_the_queue"]),
    (Flaw::RemovesBraces, &["key::names_are_distinct_locks"]),
    (Flaw::ListsNeighbours, &["list::every_held_key_that_begins_with_the_prefix_byte_for_byte_is_listed_once"]),
    (
        Flaw::ForceReleasesNothing,
        &[
            "force_release::the_lock_is_free_afterwards_and_a_free_lock_answers_not_held",
            "force_release::the_former_holders_renewal_answers_lost",
            "force_release::waiters_are_woken",
        ],
    ),
    (Flaw::ForceReleasesUnseen, &["force_release::only_the_grant_that_was_seen_ends"]),
    (Flaw::ForceReleasesNeighbours, &["key::a_free_name_is_not_confused_with_a_similar_one"]),
    (Flaw::InspectsFreeLocksAsHeld, &["inspect::it_reports_whether_the_lock_is_held_and_what_the_store_knows"]),
    (Flaw::MintsATokenForEachReply, &["fencing::a_token_stays_the_same_while_its_owner_holds"]),
    (Flaw::MintsOneToken, &["fencing::tokens_strictly_grow_over_hand_overs"]),
    (
        Flaw::ClaimsTooLittle,
        &[
            "acquire::the_same_claim_again_is_locked_out",
            "acquire::the_same_owner_under_another_claim_is_refused",
            "renew::unchecked_it_prolongs_the_lock_of_another",
            "release::unchecked_it_frees_the_lock_of_another",
            "fencing::without_a_source_there_is_no_token",
        ],
    ),
];

pub(crate) struct Store(Broken);

impl Store {
    pub(crate) fn new(flaw: Option<Flaw>) -> Self {
        Self(Broken { flaw, memory: Memory::new() })
    }
}

#[async_trait]
impl Fixture for Store {
    fn name(&self) -> &str {
        "broken"
    }

    fn guarantees(&self) -> Guarantees {
        self.0.guarantees()
    }

    fn clock(&self) -> Clock {
        Clock::Virtual
    }

    async fn connect(&self) -> Arc<dyn Backend> {
        Arc::new(self.0.clone())
    }
}

#[derive(Clone, Debug)]
struct Broken {
    flaw: Option<Flaw>,
    memory: Memory,
}

impl Broken {
    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    /// The claim that the wrapper sends to the store instead of `claim`.
    fn altered(&self, claim: &Claim) -> Claim {
        let mut altered = claim.clone();
        altered.lease = Lease::fixed(self.altered_ttl(claim.lease.ttl()));
        altered.key = self.altered_key(&claim.key);
        if self.has(Flaw::CountsARepeatTwice) {
            altered.id = lock_core::backend::ClaimId::random();
        }
        if self.has(Flaw::KnowsHalfOfAnOwner) {
            altered.owner = Owner::from_bits(claim.owner.bits() >> 64);
        }
        altered
    }

    fn altered_ttl(&self, ttl: Duration) -> Duration {
        match self.flaw {
            Some(Flaw::ExpiresAfterHalfTheTtl) => ttl / 2,
            Some(Flaw::NeverExpires) => Lease::MAX_TTL,
            Some(Flaw::AcceptsAnyTtl) => ttl.clamp(Memory::MIN_TTL, Lease::MAX_TTL),
            _ => ttl,
        }
    }

    fn altered_key(&self, key: &LockKey) -> LockKey {
        if self.has(Flaw::RemovesBraces) {
            LockKey::new(key.as_str().replace(['{', '}'], "")).expect("a trial's key without braces is valid")
        } else {
            key.clone()
        }
    }

    /// The grant that the wrapper returns instead of the store's.
    async fn altered_grant(&self, claim: &Claim, mut grant: Grant) -> Grant {
        grant.ttl = claim.lease.ttl();
        if self.has(Flaw::CountsTheLeaseFromTheReply) {
            tokio::time::sleep(Duration::from_millis(50)).await;
            grant.sent_at = Moment::now();
        }
        if self.has(Flaw::MintsATokenForEachReply) {
            grant.fencing_token = Some(FencingToken::new(fresh_number()));
        }
        if self.has(Flaw::MintsOneToken) {
            grant.fencing_token = Some(FencingToken::new(1));
        }
        grant
    }

    async fn answer_a_lost_renewal(&self, grant: &Grant, ttl: Duration, lost: Result<Renewal>) -> Result<Renewal> {
        let mut again = grant.claim.clone();
        again.lease = Lease::fixed(ttl);
        if self.has(Flaw::RenewsWithoutComparing) {
            // Extend the entry, whichever owner it belongs to.
            if self.memory.force_release(&again.key).await? == Release::NotHeld {
                return lost;
            }
            again.owner = Owner::random();
        } else if self.has(Flaw::RenewsAReleasedHold) {
            // Compare only the owner, which has another claim on the lock.
            return if self.holds(&again).await? { Ok(Renewal::new(Moment::now(), ttl)) } else { lost };
        } else if !self.has(Flaw::RenewsByRecreating) {
            return lost;
        }
        let made = self.memory.try_acquire(&again).await?;
        made.map_or(lost, |made| Ok(Renewal::new(made.sent_at, made.ttl)))
    }

    /// Whether the owner of this claim holds the lock, through any claim.
    async fn holds(&self, claim: &Claim) -> Result<bool> {
        let holder = self.memory.inspect(&claim.key).await?.holder;
        Ok(holder.is_some_and(|holder| holder == format!("{:032x}", claim.owner.bits())))
    }

    async fn poll(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let pause = Duration::from_millis(if self.has(Flaw::PollsEachMillisecond) { 1 } else { 1_000 });
        loop {
            let not_free = self.has(Flaw::WaitsForItself) && self.memory.inspect(&claim.key).await?.held;
            if !not_free && let Some(grant) = self.memory.try_acquire(claim).await? {
                return Ok(Some(grant));
            }
            stop.report_waiting();
            tokio::select! {
                () = stop.fired() => return Ok(None),
                () = tokio::time::sleep(pause) => {}
            }
        }
    }
}

fn fresh_number() -> u64 {
    u64::try_from(Owner::random().bits() >> 80).expect("48 bits")
}

#[async_trait]
impl Backend for Broken {
    fn name(&self) -> &str {
        if self.has(Flaw::HasAnotherName) { "another" } else { self.memory.name() }
    }

    fn guarantees(&self) -> Guarantees {
        let correct = self.memory.guarantees();
        if !self.has(Flaw::ClaimsTooLittle) {
            return correct;
        }
        Guarantees {
            exclusion: Exclusion::BestEffort,
            fencing: Fencing::None,
            reentrant: false,
            idempotent_acquire: false,
            release_check: OwnerCheck::None,
            renew_check: OwnerCheck::None,
            ..correct
        }
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        let mut altered = self.altered(claim);
        if self.has(Flaw::RefusesARepeat) && self.memory.inspect(&claim.key).await?.held {
            return Ok(None);
        }
        if self.has(Flaw::GrantsEveryRequest) {
            altered.key = LockKey::new(format!("{:032x}", Owner::random().bits()))?;
        }
        if self.has(Flaw::KnowsAnOwnerByItsLastClaim) && self.holds(&altered).await? {
            let _released = self.memory.force_release(&altered.key).await?;
        }
        match self.memory.try_acquire(&altered).await? {
            Some(grant) => Ok(Some(self.altered_grant(claim, grant).await)),
            None => Ok(None),
        }
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let altered = self.altered(claim);
        let grant = match self.flaw {
            Some(Flaw::GrantsEveryRequest) => return self.try_acquire(claim).await,
            Some(Flaw::PollsAndOvertakes | Flaw::PollsEachMillisecond | Flaw::WaitsForItself) => {
                self.poll(&altered, stop).await?
            }
            Some(Flaw::StaysInTheQueueAfterStop) => {
                let memory = self.memory.clone();
                let wait = tokio::spawn(async move { memory.acquire(&altered, &Stop::new()).await });
                stop.report_waiting();
                tokio::select! {
                    grant = wait => grant.expect("the wait does not panic")?,
                    () = stop.fired() => None,
                }
            }
            Some(Flaw::NeverReportsThatItWaits) => {
                let unseen = Stop::new();
                tokio::select! {
                    grant = self.memory.acquire(&altered, &unseen) => grant?,
                    () = stop.fired() => None,
                }
            }
            Some(Flaw::DropsAGrantThatArrivesAfterStop) => {
                self.memory.acquire(&altered, stop).await?.filter(|_| !stop.is_fired())
            }
            _ => self.memory.acquire(&altered, stop).await?,
        };
        match grant {
            Some(grant) => Ok(Some(self.altered_grant(claim, grant).await)),
            None => Ok(None),
        }
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let mut answers = Vec::new();
        let most = if self.has(Flaw::RenewsAFewAtOnce) { 333 } else { batch.len() };
        for renewal in batch.iter().take(most) {
            let (grant, asked) = (renewal.grant, renewal.ttl);
            let mut ttl = self.altered_ttl(asked);
            if self.has(Flaw::RenewsByAdding) {
                let seen = self.memory.inspect(&grant.claim.key).await;
                ttl += seen.map_or(Duration::ZERO, |seen| seen.remaining.unwrap_or_default());
            }
            if self.has(Flaw::NeverShortensATtl) {
                let seen = self.memory.inspect(&grant.claim.key).await;
                ttl = ttl.max(seen.map_or(Duration::ZERO, |seen| seen.remaining.unwrap_or_default()));
            }
            let mut altered = *renewal;
            altered.ttl = ttl;
            let mut answer = self.memory.renew(&[altered]).await.remove(0);
            let lost = answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::Lost);
            if lost {
                answer = self.answer_a_lost_renewal(grant, ttl, answer).await;
            }
            answers.push(answer.map(|answer| Renewal::new(answer.sent_at, asked)));
        }
        if self.has(Flaw::AnswersRenewalsBackwards) {
            answers.reverse();
        }
        answers
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        match self.flaw {
            Some(Flaw::ReleasesWithoutComparing) => self.memory.force_release(&grant.claim.key).await,
            Some(Flaw::ReleasesTwice) => self.memory.release(grant).await.map(|_| Release::Released),
            _ => self.memory.release(grant).await,
        }
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        match self.flaw {
            Some(Flaw::AbandonsWithoutComparing) => drop(self.memory.force_release(&claim.key).await?),
            Some(Flaw::AbandonsNothing) => {}
            Some(Flaw::AbandonsOnlyWhatIsHeld) => {
                let grant = Grant::new(claim.clone(), Moment::now(), claim.lease.ttl());
                let _not_held = self.memory.release(&grant).await?;
            }
            _ => drop(self.memory.abandon(&self.altered(claim)).await?),
        }
        Ok(Undone::Settled)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let mut seen = self.memory.inspect(&self.altered_key(key)).await?;
        seen.held |= self.has(Flaw::InspectsFreeLocksAsHeld);
        Ok(seen)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        let prefix = if self.has(Flaw::ListsNeighbours) { prefix.trim_end_matches('/') } else { prefix };
        self.memory.list(prefix).await
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        if self.has(Flaw::ForceReleasesNothing) {
            return Ok(Release::Released);
        }
        if self.has(Flaw::ForceReleasesNeighbours)
            && let Some(found) = self.memory.list(key.as_str()).await?.first()
        {
            return self.memory.force_release(found).await;
        }
        self.memory.force_release(&self.altered_key(key)).await
    }

    async fn force_release_seen(&self, key: &LockKey, seen: &Inspection) -> Result<Release> {
        if self.has(Flaw::ForceReleasesUnseen) && seen.held {
            return self.memory.force_release(key).await;
        }
        self.memory.force_release_seen(&self.altered_key(key), seen).await
    }

    async fn close(&self) -> Result<()> {
        if self.has(Flaw::ReleasesAllLocksWhenClosed) {
            for key in self.memory.list("").await? {
                let _released = self.memory.force_release(&key).await?;
            }
        }
        self.memory.close().await
    }
}
