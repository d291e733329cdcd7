//! Tests that clients of other projects and ours share locks. Each client runs in its own process, on real private servers.
//!
//! `./x interop` fetches the foreign clients, builds their drivers and runs this program, which takes the arguments of a
//! test binary. `lock-interop __drive STRATEGY ADDRESS LEASE_MS` runs our own driver, and
//! `lock-interop __drive rslock ADDRESS LEASE_MS` that of rslock. `README.md` describes the protocol of the drivers.

#![allow(clippy::unwrap_used, reason = "the whole program is a test")]

mod client;
mod comparison;
mod driver;
mod fixture;
mod ours;
mod own_lock;
mod trials;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use libtest_mimic::{Arguments, Trial};

use crate::client::CLIENTS;
use crate::fixture::Fixture;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let [drive, client, address, lease] = arguments.as_slice()
        && drive == "__drive"
    {
        if client != "rslock" {
            return ours::drive(client);
        }
        let lease = Duration::from_millis(lease.parse().expect("the last argument is the lease in ms"));
        lock_stores::redis::rslock_driver::drive(address, lease).unwrap();
        return ExitCode::SUCCESS;
    }

    // The servers stop when the last trial has dropped the fixture.
    let fixture = Arc::new(Fixture::default());
    let trials = CLIENTS.iter().flat_map(|client| {
        let fixture = Arc::clone(&fixture);
        trials::of(client).into_iter().map(move |(name, trial)| {
            let fixture = Arc::clone(&fixture);
            Trial::test(format!("{}::{name}", client.library.name), move || {
                trial(&fixture, client);
                Ok(())
            })
        })
    });
    let trials = own_lock::trials().into_iter().chain(comparison::trials()).chain(trials).collect();
    drop(fixture);
    let mut arguments = Arguments::from_args();
    // The trials mostly wait, so run more of them in parallel than there are cores.
    arguments.test_threads.get_or_insert_with(|| 3 * std::thread::available_parallelism().map_or(1, usize::from));
    libtest_mimic::run(&arguments, trials).exit_code()
}
