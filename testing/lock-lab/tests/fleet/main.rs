//! Sets, elections, single runs, fairness, blocking locks, shared locks and semaphores on real servers. Each worker
//! process is this program, started with a role.
//!
//! The quick tier runs the short tests on each way to connect, with `Token` and `Lease`. The full tier adds the other
//! strategies and the long tests. The manual says [what to expect](Way::promises) on each way.
//!
//! The servers do not fail in these tests, except for the restarts and clock steps in `modes/upsets.rs`. For a longer
//! run, set `HASP_TRANSFERS` or `HASP_ROUNDS`, as in `HASP_TRANSFERS=10000 cargo test -p lock-lab --test fleet`.

mod blocking;
mod cron;
mod election;
mod fairness;
mod modes;
mod neighbour;
mod pace;
mod promises;
mod records;
mod runtimes;
mod sets;
mod store;
mod transfers;
mod waiters;
mod way;
mod worker;

use std::env;

use libtest_mimic::{Arguments, Trial};
use lock_stores::Failure;
use lock_stores::kind::Kind;
use lock_testkit::tier::is_full;

use self::cron::Method;
use self::store::{Common, Servers};
use self::way::{Promise, Way};

type Test = fn(&Servers) -> Result<(), Failure>;

/// The strategies that are played with processes.
const THREE: &[Kind] = &[Kind::Etcd, Kind::PostgresLease, Kind::Token];
const WITH_RECORDS: &[Kind] =
    &[Kind::Etcd, Kind::PostgresLease, Kind::Token, Kind::Reentrant, Kind::Fair, Kind::Redlock, Kind::Local];
const WITHOUT_RECORDS: &[Kind] = &[Kind::ZooKeeper, Kind::PostgresAdvisory];
/// The strategies whose waiters race for a released lock.
const RACING: &[Kind] = &[Kind::PostgresLease, Kind::Token, Kind::Reentrant, Kind::Redlock, Kind::Local];
const WITH_WAYS: &[Kind] = &[Kind::PostgresLease, Kind::Token, Kind::Reentrant, Kind::Fair];

/// On which ways and servers a test runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Plan {
    /// As `Long`, but it needs servers of its own.
    Alone,
    /// Only the full tier runs it on each way.
    Long,
    /// Both tiers run it on each way.
    Short,
    /// On each row of the manual's table.
    Table,
    /// On each way on which a waiter gets its turn.
    Turns,
    Only(Way),
}

impl Plan {
    fn includes(self, kind: Kind, way: Way) -> bool {
        let is_quick = way == Way::Direct
            || (matches!(kind, Kind::Token | Kind::PostgresLease) && !matches!(self, Self::Alone | Self::Long));
        let applies = match self {
            Self::Alone | Self::Long | Self::Short => true,
            Self::Table => kind != Kind::PostgresLease || way == Way::Pooler,
            Self::Turns => way.promises(Promise::Turn),
            Self::Only(only) => way == only,
        };
        applies && (is_quick || is_full())
    }
}

fn main() {
    let arguments: Vec<_> = env::args().collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[1..] {
        [transfers::ROLE, setup] => worker::play(setup, transfers::work),
        [election::ROLE, setup] => worker::play(setup, election::stand),
        [cron::ROLE, setup] => worker::play(setup, cron::work),
        [modes::ROLE, setup] => worker::play(setup, modes::hold),
        _ => {
            let mut arguments = Arguments::from_args();
            // The first six mostly wait for leases to end, so this leaves three threads for the others.
            arguments.test_threads.get_or_insert(9);
            blocking::count_panics();
            libtest_mimic::run(&arguments, trials()).exit();
        }
    }
}

/// The longest come first, so that the others can run beside them.
fn trials() -> Vec<Trial> {
    use Kind::{Fair, PostgresAdvisory, PostgresLease, Reentrant, Token};
    use Plan::{Alone, Long, Only, Short, Table, Turns};

    let all = &[WITHOUT_RECORDS, WITH_RECORDS].concat();
    let (direct, beside_neighbour) = (Only(Way::Direct), Only(Way::Neighbour));
    let tests: [(&str, &[Kind], Plan, Test); 16] = [
        ("five_candidates_replace_each_leader_in_time_and_never_lead_together", THREE, Alone, election::test),
        ("at_least_once_misses_no_run_although_workers_die", THREE, Alone, |at| cron::test(at, Method::AtLeastOnce)),
        ("transfers_with_keys_in_any_order_lose_nothing_and_never_stall", THREE, Alone, transfers::test),
        ("at_most_once_repeats_no_run_although_workers_die", THREE, Alone, |at| cron::test(at, Method::AtMostOnce)),
        ("locks_survive_a_blocked_worker_and_the_end_of_another_runtime", all, Long, runtimes::test),
        ("a_distant_waiter_gets_its_turn_or_is_told_that_others_had_theirs", RACING, Turns, fairness::test),
        ("a_busy_client_steps_back_as_the_manual_says", &[PostgresLease, Token, Reentrant], Table, promises::turn),
        (
            "a_client_does_not_wait_for_turns_in_another_database",
            &[Token, Reentrant],
            beside_neighbour,
            neighbour::test,
        ),
        ("a_waiter_is_woken_and_counted_as_the_manual_says", WITH_WAYS, Table, promises::wake_up_and_count),
        ("a_large_set_is_acquired_and_released", all, Short, sets::large),
        ("a_set_beyond_the_connections_fails_and_holds_nothing", &[PostgresAdvisory], Alone, sets::too_large),
        ("a_free_set_costs_one_request_for_each_key", &[Token, Reentrant, Fair], direct, sets::requests),
        ("one_of_five_simultaneous_clients_runs_and_its_record_outlives_it", WITH_RECORDS, Short, records::race),
        ("a_single_run_is_refused_before_its_body", WITHOUT_RECORDS, Short, records::unsupported),
        ("a_blocking_lock_is_renewed_while_its_thread_is_blocked", all, Long, blocking::renewal),
        ("dropping_the_last_blocking_handle_frees_the_lock", all, Short, blocking::last_handle),
    ];
    let (mut trials, mut common) = (Vec::new(), Common::default());
    for (name, kinds, plan, test) in tests {
        let stages = kinds.iter().flat_map(|&kind| Way::of(kind).map(move |way| (kind, way)));
        for (kind, way) in stages.filter(|&(kind, way)| plan.includes(kind, way)) {
            // A set of `Advisory` takes nearly all connections of its server.
            let is_alone = plan == Alone || kind == PostgresAdvisory;
            let servers = if is_alone { Common::default().servers(kind, way) } else { common.servers(kind, way) };
            let name = format!("{name}::{}{}", store::strategy(kind).name(), way.suffix());
            trials.push(Trial::test(name, move || Ok(test(&servers()?)?)));
        }
    }
    // A server takes seconds to start, so these share one.
    let on_kubernetes = cfg!(feature = "kubernetes").then(|| {
        Trial::test("on_kubernetes::five_candidates_never_lead_together_and_a_job_runs_once", || {
            let servers = Servers::start(Kind::Kubernetes)?;
            Ok([election::test, records::race, sets::large, runtimes::test, fairness::test]
                .iter()
                .try_for_each(|test| test(&servers))?)
        })
    });
    trials.into_iter().chain(modes::trials(&mut common)).chain(on_kubernetes).collect()
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime starts").block_on(future)
}
