//! Sets, elections, single runs, fairness, blocking locks, shared locks and semaphores on real servers. Each worker
//! process is this program, started with a role.
//!
//! The servers do not fail in these tests, except for the restarts and clock steps in `modes/upsets.rs`. For a longer
//! run, set `HASP_TRANSFERS` or `HASP_ROUNDS`, as in `HASP_TRANSFERS=10000 cargo test -p lock-lab --test fleet`.

mod blocking;
mod cron;
mod election;
mod fairness;
mod modes;
mod pace;
mod records;
mod runtimes;
mod sets;
mod store;
mod transfers;
mod worker;

use std::env;

use libtest_mimic::{Arguments, Trial};
use lock_stores::Failure;
use lock_stores::kind::Kind;

use self::cron::Method;
use self::store::Servers;

type Test = fn(&Servers) -> Result<(), Failure>;

/// The strategies that are played with processes.
const THREE: &[Kind] = &[Kind::Etcd, Kind::PostgresLease, Kind::Token];
const WITH_RECORDS: &[Kind] =
    &[Kind::Etcd, Kind::PostgresLease, Kind::Token, Kind::Reentrant, Kind::Fair, Kind::Redlock, Kind::Local];
const WITHOUT_RECORDS: &[Kind] = &[Kind::ZooKeeper, Kind::PostgresAdvisory];
/// The strategies whose waiters race for a released lock.
const RACING: &[Kind] = &[Kind::PostgresLease, Kind::Token, Kind::Reentrant, Kind::Redlock, Kind::Local];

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
    let all = &[WITHOUT_RECORDS, WITH_RECORDS].concat();
    let tests: [(&str, &[Kind], Test); 13] = [
        ("five_candidates_replace_each_leader_in_time_and_never_lead_together", THREE, election::test),
        ("at_least_once_misses_no_run_although_workers_die", THREE, |at| cron::test(at, Method::AtLeastOnce)),
        ("transfers_with_keys_in_any_order_lose_nothing_and_never_stall", THREE, transfers::test),
        ("at_most_once_repeats_no_run_although_workers_die", THREE, |at| cron::test(at, Method::AtMostOnce)),
        ("locks_survive_a_blocked_worker_and_the_end_of_another_runtime", all, runtimes::test),
        ("a_distant_waiter_gets_its_turn_or_is_told_that_others_had_theirs", RACING, fairness::test),
        ("a_large_set_is_acquired_and_released", all, sets::large),
        ("a_set_beyond_the_connections_fails_and_holds_nothing", &[Kind::PostgresAdvisory], sets::too_large),
        ("a_free_set_costs_one_request_for_each_key", &[Kind::Token, Kind::Reentrant, Kind::Fair], sets::requests),
        ("one_of_five_simultaneous_clients_runs_and_its_record_outlives_it", WITH_RECORDS, records::race),
        ("a_single_run_is_refused_before_its_body", WITHOUT_RECORDS, records::unsupported),
        ("a_blocking_lock_is_renewed_while_its_thread_is_blocked", all, blocking::renewal),
        ("dropping_the_last_blocking_handle_frees_the_lock", all, blocking::last_handle),
    ];
    let trial = |name: &str, kind, test: Test| {
        Trial::test(format!("{name}::{}", store::strategy(kind).name()), move || Ok(test(&Servers::start(kind)?)?))
    };
    let trials = tests.into_iter().flat_map(|(name, kinds, test)| kinds.iter().map(move |at| trial(name, *at, test)));
    // A server takes seconds to start, so these share one.
    let on_kubernetes = cfg!(feature = "kubernetes").then(|| {
        Trial::test("on_kubernetes::five_candidates_never_lead_together_and_a_job_runs_once", || {
            let servers = Servers::start(Kind::Kubernetes)?;
            Ok([election::test, records::race, sets::large, runtimes::test, fairness::test]
                .iter()
                .try_for_each(|test| test(&servers))?)
        })
    });
    trials.chain(modes::trials()).chain(on_kubernetes).collect()
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime starts").block_on(future)
}
