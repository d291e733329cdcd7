//! The conformance suite: one named trial for each rule of the `Backend` contract, run against a real store.
//!
//! To test a backend, write a [`Fixture`] and a test without a harness:
//!
//! ```toml
//! [[test]]
//! name = "conformance"
//! harness = false
//! ```
//!
//! ```no_run
//! # use std::sync::Arc;
//! # use lock_testkit::suite::{self, Fixture};
//! # fn fixtures() -> Vec<Arc<dyn Fixture>> { Vec::new() }
//! fn main() {
//!     suite::run(fixtures()).exit();
//! }
//! ```
//!
//! The [guarantees](Fixture::guarantees) and the [modes](Fixture::supports) determine which trials are listed. A
//! backend must keep every guarantee that it claims. If it claims no owner check, the trials verify that the resulting
//! damage occurs. Trials that do not apply are not listed, and no trial is ever skipped. Each trial uses its own keys,
//! so many trials can run at once on one store.
//!
//! A trial has one process, one wall clock and a store that stays up. So it does not test `trusts_client_clock` and
//! `node_failure`, nor what depends on chance: `Exclusion::BestEffort`, `fair: false`, and the race of
//! `OwnerCheck::Racy`. It shows that tokens grow, but not which failures they survive. It shows that an entry expires
//! without renewals, but not what a crash between two requests leaves behind.
//!
//! The trials named `race` look for a write that lacks its condition. They can refute `OwnerCheck::Atomic`, but cannot
//! prove it. They only pause a call's future, which does not stop another task or thread, and does not delay a request
//! that has been sent. Only [the sweep](crate::sweep) shows that a late request does no harm.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use libtest_mimic::{Arguments, Conclusion, Failed};
use lock_core::Result;

pub use self::fixture::{Clock, Fixture};
pub use self::servers::on_servers;
#[doc(hidden)]
pub use self::tiers::{REQUEST_LIMIT, run_with_variants};
use self::trial::{Suite, Trial};

mod abandon;
mod acquire;
mod close;
mod exclusion;
mod expect;
mod fencing;
mod fixture;
mod force_release;
mod group;
mod inspect;
mod key;
mod last_renewal;
mod lease;
mod list;
mod locks;
mod permit;
mod race;
mod release;
mod renew;
mod servers;
mod shared;
mod steps;
mod tiers;
mod trial;
mod wait;

/// Runs the suite on every fixture with the command line's options, and prints the results.
///
/// The trials mostly wait, so sixteen run at once by default. Use `--test-threads` to change this.
pub fn run(fixtures: impl IntoIterator<Item = Arc<dyn Fixture>>) -> Conclusion {
    run_trials(fixtures.into_iter().flat_map(|fixture| trials(&fixture)).collect(), 16)
}

/// The trials that apply to a fixture. Their names have the form `<fixture>::<trial>`.
#[must_use]
pub fn trials(fixture: &Arc<dyn Fixture>) -> Vec<libtest_mimic::Trial> {
    trials_of(fixture, Suite::new(&**fixture))
}

/// Runs a single trial. This is for tests of the suite itself, which check that a broken backend fails the trial.
///
/// # Errors
///
/// The failure of the trial.
///
/// # Panics
///
/// If no trial with this name applies to the fixture.
pub fn try_one(fixture: &dyn Fixture, name: &str) -> Result<(), Failed> {
    let trial = applying_to(Suite::new(fixture)).into_iter().find(|trial| trial.name == name);
    let trial = trial.unwrap_or_else(|| panic!("no trial `{name}` applies to {}", fixture.name()));
    catch_unwind(AssertUnwindSafe(|| (trial.run)(fixture))).unwrap_or_else(|panic| {
        let message =
            panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
        Err(message.unwrap_or("the trial panicked without a message").into())
    })
}

fn trials_of(fixture: &Arc<dyn Fixture>, suite: Suite) -> Vec<libtest_mimic::Trial> {
    let test = |Trial { name, run }: Trial| {
        let fixture = Arc::clone(fixture);
        libtest_mimic::Trial::test(format!("{}::{name}", fixture.name()), move || run(&*fixture))
    };
    applying_to(suite).into_iter().map(test).collect()
}

fn run_trials(trials: Vec<libtest_mimic::Trial>, default_threads: usize) -> Conclusion {
    let mut arguments = Arguments::from_args();
    arguments.test_threads.get_or_insert(default_threads);
    libtest_mimic::run(&arguments, trials)
}

/// The files with the longest trials come first, so that the others run while those wait.
fn applying_to(mut suite: Suite) -> Vec<Trial> {
    lease::trials(&mut suite);
    wait::trials(&mut suite);
    renew::trials(&mut suite);
    last_renewal::trials(&mut suite);
    group::trials(&mut suite);
    locks::trials(&mut suite);
    acquire::trials(&mut suite);
    release::trials(&mut suite);
    abandon::trials(&mut suite);
    inspect::trials(&mut suite);
    list::trials(&mut suite);
    force_release::trials(&mut suite);
    close::trials(&mut suite);
    exclusion::trials(&mut suite);
    race::trials(&mut suite);
    key::trials(&mut suite);
    fencing::trials(&mut suite);
    shared::trials(&mut suite);
    permit::trials(&mut suite);
    suite.trials
}
