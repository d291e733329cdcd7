//! Runs the programs of a release beside today's, on real private servers. `./x compat` builds them, names the release
//! in `HASP_RELEASE`, and runs this program, which takes the arguments of a test binary.

#![allow(clippy::unwrap_used, reason = "the whole program is a test")]

mod group;
mod hasp;
mod library;
mod running;
mod servers;
mod version;

use std::process::ExitCode;
use std::sync::Arc;

use libtest_mimic::{Arguments, Trial};

use crate::servers::Servers;
use crate::version::Version;

fn main() -> ExitCode {
    let release = std::env::var("HASP_RELEASE").expect("run this program with `./x compat`, which sets HASP_RELEASE");
    let mut arguments = Arguments::from_args();
    // The trials often wait, so run more of them in parallel than there are cores.
    arguments.test_threads.get_or_insert_with(|| 3 * std::thread::available_parallelism().map_or(1, usize::from));
    libtest_mimic::run(&arguments, trials(Version::Released(release.leak()))).exit_code()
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
        for (name, trial) in hasp::TRIALS {
            for (strategy, url) in hasp::STRATEGIES {
                let key = format!("{name}/{strategy}/{first}");
                let run = move |servers: &Servers| {
                    trial(&hasp::SharedLock { url: url(servers), key, first, second }, servers);
                };
                add(format!("{strategy}::{name}"), Box::new(run));
            }
        }
    }
    for (strategy, modes) in group::MODES {
        let (_, url) = hasp::STRATEGIES.iter().find(|(name, _)| name == strategy).unwrap();
        for mode in *modes {
            for (name, trial) in group::TRIALS {
                let name = format!("{strategy}::{name}::{}", mode.trim_start_matches('-').replace(' ', "-"));
                let (servers, key) = (Arc::clone(&servers), format!("{name}/{release}"));
                trials.push(Trial::test(format!("{name}::{release}"), move || {
                    trial(&hasp::SharedLock { url: url(&servers), key, first: release, second: Version::Today }, mode);
                    Ok(())
                }));
            }
        }
    }
    trials
}
