//! How Hasp's own crates run the suite. It may change in any release.

use std::sync::Arc;
use std::time::Duration;

use libtest_mimic::Conclusion;

use super::trial::Suite;
use super::{Fixture, run_trials, trials_of};
use crate::tier;

/// The request timeout for a fixture's clients. A trial ends at its first error, so the timeout must outlast a stall of
/// the machine. One trial waits for longer than this, to show that the request timeout does not end a wait.
pub const REQUEST_LIMIT: Duration = Duration::from_secs(5);

/// Like [`run`](super::run). Each of the `variants` differs from one of the `fixtures` only in how it reaches the
/// store, so it gets every trial only in the full tier. The quick tier also runs fewer rounds of a trial.
pub fn run_with_variants(
    fixtures: impl IntoIterator<Item = Arc<dyn Fixture>>,
    variants: impl IntoIterator<Item = Arc<dyn Fixture>>,
) -> Conclusion {
    let stride = tier::quick_or_full(5, 1);
    let trials = |fixture: Arc<dyn Fixture>| trials_of(&fixture, Suite { stride, ..Suite::new(&*fixture) });
    let of_variants =
        variants.into_iter().flat_map(trials).filter(|trial| tier::is_full() || is_for_variants(trial.name()));
    run_trials(fixtures.into_iter().flat_map(trials).chain(of_variants).collect(), 32)
}

/// Each call once, and what depends on the connection: waiting, cancelling, batches and closing.
const FOR_VARIANTS: &[&str] = &[
    "abandon::a_waiter_gets_an_abandoned_lock",
    "abandon::it_needs_only_the_claim",
    "acquire::a_free_lock_is_granted_and_a_held_one_is_not",
    "acquire::the_grant_carries_the_ttl_that_the_store_gave_and_sent_at",
    "acquire::the_same_claim_again_finds_its_own_grant_and_counts_once",
    "acquire::the_same_owner_under_another_claim_is_granted_again",
    "close::a_lock_of_the_closed_session_goes_to_the_next_waiter",
    "close::it_ends_in_bounded_time_and_leaves_other_clients_alone",
    "close::it_leaves_other_users_of_the_backend_alone",
    "exclusion::eight_contenders_lose_no_update",
    "fencing::tokens_outlive_the_lock_and_its_clients",
    "force_release::the_former_holders_renewal_answers_lost",
    "inspect::it_reports_whether_the_lock_is_held_and_what_the_store_knows",
    "last_renewal::the_grant_can_still_be_released",
    "list::a_lock_whose_lease_has_ended_is_not_listed",
    "locks::a_dropped_wait_leaves_nothing",
    "locks::shutdown_releases_everything",
    "permit::inspect_counts_the_holds_and_list_names_the_key_once",
    "permit::one_release_admits_one_of_two_waiters",
    "release::a_second_one_changes_nothing",
    "renew::one_failed_renewal_does_not_fail_the_others",
    "shared::a_batch_renews_each_hold_and_no_released_one",
    "shared::a_reader_does_not_overtake_a_waiting_writer",
    "wait::a_release_notifies_a_waiter",
    "wait::every_waiter_of_a_client_is_served",
    "wait::none_only_after_stop_and_then_the_queue_entry_is_removed",
    "wait::the_end_of_the_holders_lease_is_noticed_without_any_message",
    "wait::waiters_are_served_in_the_order_in_which_they_came",
];

fn is_for_variants(trial: &str) -> bool {
    FOR_VARIANTS.iter().any(|name| trial.ends_with(name))
}

#[cfg(test)]
mod tests {
    use lock_memory::Memory;

    use super::*;
    use crate::suite::{applying_to, on_servers};

    #[test]
    fn each_trial_for_variants_exists() {
        let memory = on_servers("memory", (), |()| async { Ok(Memory::new()) });
        let trials = applying_to(Suite { session: true, ..Suite::new(&*memory) });
        for name in FOR_VARIANTS {
            assert!(trials.iter().any(|trial| trial.name == *name), "{name}");
        }
    }
}
