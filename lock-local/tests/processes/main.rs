//! Tests with real processes. Each of them is this program, started with a role.
//!
//! `Local` sends no messages, so the sweep and the soak cannot disturb it. Two tests take their place:
//!
//! - Here, eight processes contend for four keys, and are stopped and killed at random. No leases may overlap, tokens
//!   must grow, and every key must be granted while a process is stopped. For a longer run, use `HASP_GRANTS=100000
//!   cargo test -p lock-local --test processes`.
//! - `src/tests/interleaving.rs` stops or kills each request before each of its steps, and runs other requests
//!   meanwhile.
//!
//! The crate's tests only simulate a reboot, a change of the date, a time namespace and a full disk. The tests of
//! shared directories act as several users only if root runs them.

mod contender;

use std::collections::HashSet;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{env, thread};

use libtest_mimic::{Arguments, Trial};
use lock_core::Locks;
use lock_core::backend::Backend;
use lock_local::{Local, Options};
use lock_testkit::history::{Anomaly, Event, Op, Phase};
use lock_testkit::support::{TEST_LIMIT, acquire, block_until, fixed_claim};
use lock_testkit::tier::quick_or_full;
use nix::sys::signal::{Signal, raise};

use self::contender::{Contender, KEYS, uptime};

fn main() {
    let arguments: Vec<_> = env::args().collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[1..] {
        ["--contend", directory] => block_on(contender::contend(Path::new(directory))),
        ["--release-later", directory] => block_on(release_later(directory)),
        _ => libtest_mimic::run(&Arguments::from_args(), trials()).exit(),
    }
}

fn trials() -> Vec<Trial> {
    let tests: [(&str, fn()); 2] = [
        ("scale::eight_processes_that_are_stopped_and_killed_exclude_each_other", stops_and_kills),
        ("a_lock_that_is_released_with_a_delay_outlives_its_process", delayed_release),
    ];
    let trial = |(name, test): (&str, fn())| {
        Trial::test(name, move || {
            test();
            Ok(())
        })
    };
    tests.into_iter().map(trial).collect()
}

/// `HASP_GRANTS` sets the least number of grants.
fn stops_and_kills() {
    let grants = quick_or_full(3_000, 20_000);
    let grants = env::var("HASP_GRANTS").map_or(grants, |grants| grants.parse().expect("HASP_GRANTS is a number"));
    let directory = tempfile::tempdir().expect("a temporary directory can be created");
    let local = block_on(open(directory.path())).expect("the directory can keep locks");
    let history = Arc::new(Mutex::new(Vec::<Event>::new()));
    let seen = || history.lock().expect("no thread panics with the history");
    let mut contenders: Vec<_> = (0..8).map(|_| Contender::start(directory.path(), &history)).collect();
    // A request is reported only when it has been granted.
    let is_grant = |event: &&Event| (event.op, event.phase) == (Op::Acquire, Phase::Invoke);
    let granted = || seen().iter().filter(is_grant).count();
    let found = |anomaly: Anomaly| anomaly.find(&seen());
    let (mut stops, mut kills) = (0, 0);
    // How many faults fit into these grants depends on the machine, so they have minimums of their own. An overlap
    // shows that a lease has ended by its ttl.
    while granted() < grants || stops < 20 || kills < 5 || found(Anomaly::RawOverlap).is_empty() {
        let victim = &mut contenders[fastrand::usize(..8)];
        thread::sleep(Duration::from_micros(fastrand::u64(..2_000)));
        if fastrand::u8(..5) == 0 {
            victim.kill();
            *victim = Contender::start(directory.path(), &history);
            kills += 1;
            continue;
        }
        victim.stop();
        let (before, stopped_at) = (seen().len(), uptime());
        // Another key is granted at the first attempt, and the contended ones at the latest after their ttl.
        block_on(acquire(&local, &fixed_claim(&format!("other/{stops}"), TEST_LIMIT)));
        block_until("each key is granted while a process is stopped", || {
            let seen = seen();
            let since = seen[before..].iter().filter(is_grant).filter(|event| event.t_ns > stopped_at);
            since.map(|event| &event.key).collect::<HashSet<_>>().len() as u64 == KEYS
        });
        victim.resume();
        stops += 1;
    }
    contenders.iter_mut().for_each(Contender::kill);
    let violations = [Anomaly::InLeaseOverlap, Anomaly::TokenRegression].map(found).concat();
    assert!(violations.is_empty(), "{violations:#?}");
    // Those checks allow any order of tokens for requests that were pending together, as that of a stopped process is.
    let mut usable = seen().clone();
    usable.retain(|event| event.op == Op::Acquire && event.deadline_ns > Some(event.t_ns));
    usable.sort_by_key(|grant| (Arc::clone(&grant.key), grant.t_ns));
    let regression = usable.windows(2).find(|pair| pair[0].key == pair[1].key && pair[0].token >= pair[1].token);
    assert_eq!(regression, None);
    println!("{} grants, {stops} stops, {kills} kills", granted());
}

fn delayed_release() {
    let directory = tempfile::tempdir().expect("a temporary directory can be created");
    let status = this_program().arg("--release-later").arg(directory.path()).status().expect("the process starts");
    assert_eq!(status.signal(), Some(Signal::SIGKILL as i32));
    let inspect = async { open(directory.path()).await?.inspect(&"job".parse()?).await };
    let seen = block_on(inspect).expect("the lock can be inspected");
    assert!(seen.remaining > Some(TEST_LIMIT * 30), "{seen:?}");
    assert_eq!(seen.label.as_deref(), Some("the nightly job"));
}

async fn release_later(directory: &str) {
    let hold = async {
        let options = lock_core::Options::new().with_label("the nightly job");
        let locks = Locks::with_options(open(Path::new(directory)).await?, options);
        locks.lock("job")?.acquire().await?.release_after(TEST_LIMIT * 60).await
    };
    hold.await.expect("the lock is free");
    raise(Signal::SIGKILL).expect("a process can end itself");
}

async fn open(directory: &Path) -> lock_core::Result<Local> {
    Local::open_with(directory, Options::new().with_request_limit(TEST_LIMIT)).await
}

fn this_program() -> Command {
    Command::new(env::current_exe().expect("this program has a path"))
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime starts").block_on(future)
}
