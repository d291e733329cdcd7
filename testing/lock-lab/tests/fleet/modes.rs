//! Shared locks and semaphores, on each store that has them. Where a store has only permits, these are its readers.

mod crashes;
mod crowds;
mod holder;
mod play;
mod upsets;

use libtest_mimic::Trial;
use lock_clock::Slot;
use lock_core::Mode;
use lock_stores::Failure;
use lock_stores::kind::Kind;
use lock_testkit::history::{Anomaly, Event};
use lock_testkit::tier::is_full;

pub(crate) use self::holder::hold;
use crate::store::{Common, Servers, strategy};
use crate::way::Way;

pub(crate) const ROLE: &str = "--hold";

const FAIR: Stage = Stage(Kind::Fair, Way::Direct);
const CLUSTER: Stage = Stage(Kind::Fair, Way::Cluster);
const TOKEN: Stage = Stage(Kind::Token, Way::Direct);
const POSTGRES: Stage = Stage(Kind::PostgresLease, Way::Direct);
const POOLER: Stage = Stage(Kind::PostgresLease, Way::Pooler);
const ETCD: Stage = Stage(Kind::Etcd, Way::Direct);
const ZOOKEEPER: Stage = Stage(Kind::ZooKeeper, Way::Direct);

const ALL: &[Stage] = &[FAIR, CLUSTER, TOKEN, POSTGRES, POOLER, ETCD, ZOOKEEPER];
const WITH_READERS: &[Stage] = &[FAIR, CLUSTER, POSTGRES, ETCD, ZOOKEEPER];
/// The stores that end a lease by their wall clock, except the cluster, whose clocks cannot be set.
const BY_WALL_CLOCK: &[Stage] = &[FAIR, TOKEN, POSTGRES, POOLER];

/// A strategy, and the way to its store.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Stage(Kind, Way);

#[derive(Clone, Copy)]
enum Test {
    /// It shares the servers of its stage with other tests.
    Beside(fn(Stage, &Servers) -> Result<(), Failure>),
    /// It disturbs its servers, so it starts its own.
    Alone(fn(Stage) -> Result<(), Failure>),
}

pub(crate) fn trials(common: &mut Common) -> Vec<Trial> {
    use Test::{Alone, Beside};

    let tests: [(&str, &[Stage], Test); 13] = [
        ("a_killed_waiting_writer_does_not_block_readers_for_ever", WITH_READERS, Beside(crashes::waiting_writer)),
        ("a_writer_waits_for_a_live_reader_but_not_for_a_killed_one", ALL, Beside(crashes::reader)),
        ("a_killed_holders_permit_is_free_after_its_ttl_and_not_before", ALL, Beside(crashes::permit_holder)),
        ("a_reader_that_is_stopped_past_its_lease_loses_it_and_is_fenced_off", ALL, Beside(crashes::stopped_reader)),
        ("holds_and_waiters_survive_a_restart_of_the_server", ALL, Alone(upsets::restart)),
        ("a_servers_clock_prolongs_holds_or_ends_them_early", BY_WALL_CLOCK, Alone(upsets::wall_clock)),
        ("the_wall_clock_of_a_server_with_sessions_has_no_effect", &[ZOOKEEPER], Alone(upsets::unused_wall_clock)),
        ("the_wall_clocks_of_clients_have_no_effect", ALL, Beside(upsets::client_clocks)),
        ("six_readers_in_a_loop_do_not_starve_a_writer", WITH_READERS, Beside(crowds::busy_readers)),
        ("four_writers_in_a_loop_do_not_starve_a_reader", WITH_READERS, Beside(crowds::busy_writers)),
        ("readers_of_one_process_precede_a_later_writer", WITH_READERS, Beside(crowds::readers_of_one_process)),
        ("each_permit_applies_its_own_size", ALL, Beside(crowds::sizes)),
        ("a_writer_follows_a_crowd_of_readers", ALL, Beside(crowds::many_readers)),
    ];
    let mut trials = Vec::new();
    for (name, stages, test) in tests {
        // The full tier adds the other ways to Redis.
        let kinds = [Kind::Fair, Kind::Token].into_iter().filter(|kind| stages.contains(&Stage(*kind, Way::Direct)));
        let others = kinds.flat_map(|kind| Way::of(kind).map(move |way| Stage(kind, way)));
        let others = others.filter(|stage| is_full() && matches!(test, Beside(_)) && !stages.contains(stage));
        for stage in stages.iter().copied().chain(others) {
            let servers = common.servers(stage.0, stage.1);
            trials.push(Trial::test(format!("modes::{name}::{}", stage.name()), move || match test {
                Beside(test) => Ok(test(stage, &servers()?)?),
                Alone(test) => Ok(test(stage)?),
            }));
        }
    }
    trials
}

impl Stage {
    fn name(self) -> String {
        format!("{}{}", strategy(self.0).name(), self.1.suffix())
    }

    fn start(self, slot: Option<&Slot>) -> Result<Servers, Failure> {
        Servers::start_with(self.0, self.1, slot)
    }

    /// Only a store whose writers queue has shared locks.
    fn has_queue(self) -> bool {
        self.0 == Kind::Fair || WITH_READERS.contains(&self)
    }

    fn reader(self) -> Mode {
        if self.has_queue() { Mode::Shared } else { permit(Mode::MAX_PERMITS) }
    }
}

fn permit(of: usize) -> Mode {
    Mode::permit(of).expect("the size is valid")
}

/// No writer has held the lock beside another holder, no permit was one too many, and the tokens are in order.
fn assert_safe(events: &[Event]) {
    for anomaly in [Anomaly::InLeaseOverlap, Anomaly::TokenRegression] {
        let found = anomaly.find(events);
        assert!(found.is_empty(), "{}", found[0]);
    }
}
