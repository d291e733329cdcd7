//! Runs the programs of a release beside today's, on real private servers. `./x compat` builds them, names the release
//! in `HASP_RELEASE` and the stores in `HASP_STORES`, and runs this program, which takes the arguments of a test
//! binary.

#![allow(clippy::unwrap_used, reason = "the whole program is a test")]

mod expiry;
mod group;
mod hasp;
mod library;
mod record;
mod running;
mod servers;
mod version;

use std::process::ExitCode;
use std::sync::Arc;

use libtest_mimic::{Arguments, Trial};

use crate::hasp::SharedLock;
use crate::servers::Servers;
use crate::version::Version;

fn main() -> ExitCode {
    let [release, stores] =
        ["HASP_RELEASE", "HASP_STORES"].map(|name| std::env::var(name).expect("run this program with `./x compat`"));
    let mut trials = trials(Version::Released(release.leak()));
    trials.retain(|trial| stores.contains(store_of(trial.name())));
    let mut arguments = Arguments::from_args();
    // The trials often wait, so run more of them in parallel than there are cores.
    arguments.test_threads.get_or_insert_with(|| 3 * std::thread::available_parallelism().map_or(1, usize::from));
    libtest_mimic::run(&arguments, trials).exit_code()
}

fn trials(release: Version) -> Vec<Trial> {
    // The servers stop when the last trial has dropped them.
    let servers = Arc::new(Servers::default());
    let mut trials = Vec::new();
    for (first, second) in [(release, Version::Today), (Version::Today, release)] {
        let mut add = |name: String, run: Box<dyn FnOnce(&Servers) + Send>| {
            let servers = Arc::clone(&servers);
            trials.push(Trial::test(format!("{name}::{first}-then-{second}"), move || {
                run(&servers);
                Ok(())
            }));
        };
        add("postgres::migrations".to_owned(), Box::new(move |_| library::tables_serve_both(first, second)));
        for strategy in library::STRATEGIES {
            let run = move |servers: &Servers| library::excludes(servers, strategy, first, second);
            add(format!("{strategy}::excludes"), Box::new(run));
        }
        for (strategy, url) in hasp::STRATEGIES {
            for (name, trial) in trials_of_hasp(strategy, first, second) {
                let key = format!("{name}/{strategy}/{first}");
                let run =
                    move |servers: &Servers| trial(&SharedLock { url: url(servers), key, first, second }, servers);
                add(format!("{strategy}::{name}"), Box::new(run));
            }
        }
    }
    trials.retain(|trial| release.has_store(store_of(trial.name())));
    trials
}

type HaspTrial = Box<dyn FnOnce(&SharedLock, &Servers) + Send>;

/// The trials for which this strategy and these versions have the features.
fn trials_of_hasp(strategy: &str, first: Version, second: Version) -> Vec<(String, HaspTrial)> {
    let (store, both_after_0_1_0) = (store_of(strategy), first.is_after_0_1_0() && second.is_after_0_1_0());
    let mut trials = Vec::<(String, HaspTrial)>::new();
    for &(name, trial) in hasp::TRIALS {
        let applies = match store {
            // Their waiters poll.
            "local" | "mysql" => both_after_0_1_0 && name != "wakes",
            // The API server wakes the waiters itself, and does not show them.
            "kubernetes" => name != "wakes",
            _ => true,
        };
        if applies {
            trials.push((name.to_owned(), Box::new(trial)));
        }
    }
    if store == "kubernetes" {
        let trial: HaspTrial = Box::new(|lock, _| expiry::takes_over_only_after_a_crash(lock));
        trials.push(("takes_over_only_after_a_crash".to_owned(), trial));
    }
    // ZooKeeper keeps no lock without its client.
    if both_after_0_1_0 && store != "zookeeper" {
        trials.push(("skips_a_recorded_run".to_owned(), Box::new(|lock, _| record::skips_a_recorded_run(lock))));
    }
    let modes = group::MODES.iter().filter(|(name, _)| *name == strategy && second.is_after_0_1_0());
    for mode in modes.flat_map(|(_, modes)| *modes) {
        let suffix = mode.trim_start_matches('-').replace(' ', "-");
        for (name, trial) in group::TRIALS {
            trials.push((format!("{name}::{suffix}"), Box::new(move |lock, _| trial(lock, mode))));
        }
        if both_after_0_1_0 {
            trials.push((format!("shares::{suffix}"), Box::new(move |lock, _| group::shares(lock, mode))));
        }
    }
    trials
}

/// The store of a strategy or a trial, as `--stores` names it.
fn store_of(name: &str) -> &str {
    match name.split(['-', ':']).next().unwrap() {
        "redis" | "cluster" | "sentinel" | "redlock" | "naive" => "redis",
        "postgres" | "pgbouncer" => "postgres",
        store @ ("local" | "etcd" | "zookeeper" | "mysql" | "kubernetes") => store,
        _ => panic!("the store of `{name}` is unknown"),
    }
}
