//! Random simulations of a lock, or of a part of it, over thousands of seeds. In each simulation clocks differ, and
//! messages are late, lost or duplicated. The same seed always gives the same run.
//!
//! You write a *world*: a function that takes a seed, simulates some clients that use the lock, and returns a
//! [`Report`] of who held the lock when. A world has its own time, so it runs without waiting. This module contains its
//! building blocks, and the code that runs it:
//!
//! | item | purpose |
//! | --- | --- |
//! | [`Clock`], [`rate`] | a clock that runs at its own rate, within the limits that leases allow for |
//! | [`Network`] | how often a message is late, lost, duplicated or refused |
//! | [`Run`] | the time, the events and the trace of one run, and the faults of each message |
//! | [`Hold`], [`Report::judge`] | finds clients that held the lock at once, within their leases |
//! | [`Simulation`] | runs the seeds; its three assertions are the tests of a world |
//!
//! If a world finds no error, its faults may be too mild. To check this, run it with a *flaw*: a deliberate error in
//! the lock, which the world must find. You define the flaws as an enum.
//!
//! A world must draw all its random values from the generator of `fastrand` 2, which [`rate`] and [`Network::draw`] use
//! too.
//!
//! # Examples
//!
//! Five clients take a lock in turn, each as soon as the previous lease has ended by the store's clock. A client's own
//! clock may be slower than the store's, so its deadline must be earlier by an allowance for drift:
//!
//! ```
//! use fastrand::Rng;
//! use lock_testkit::simulation::{Clock, Hold, MILLI, Report, Simulation, rate, show};
//!
//! #[derive(Clone, Copy, Debug)]
//! enum Flaw {
//!     NoDriftAllowance,
//! }
//!
//! fn five_in_turn(seed: u64, flaw: Option<Flaw>, traced: bool) -> Report {
//!     let mut rng = Rng::with_seed(seed);
//!     let apart = rng.bool();
//!     let store = Clock::new(rate(&mut rng, apart, 1));
//!     let ttl = 1_000 * MILLI;
//!     let drift = match flaw {
//!         None => ttl / 100 + 2 * MILLI,
//!         Some(Flaw::NoDriftAllowance) => 0,
//!     };
//!
//!     let mut report = Report::default();
//!     let mut holds = Vec::new();
//!     let mut free_at = 0;
//!     for holder in 0..5 {
//!         let own = Clock::new(rate(&mut rng, apart, -1));
//!         let sent_at = free_at;
//!         let arrives = sent_at + rng.i64(0..3 * MILLI);
//!         free_at = store.when(store.reading(arrives) + ttl);
//!         let from = arrives + rng.i64(0..3 * MILLI);
//!         let until = own.when(own.reading(sent_at) + ttl - drift);
//!         holds.push(Hold { from, until, holder });
//!         if traced {
//!             report.trace.push(format!("{} holder {holder} is granted the lock", show(from)));
//!             report.trace.push(format!("{} its deadline", show(until)));
//!         }
//!     }
//!     report.judge("holder", holds);
//!     report
//! }
//!
//! // Each of these is a test of its own.
//! let simulation = Simulation::new(five_in_turn);
//! simulation.assert_sound();
//! simulation.assert_finds([Flaw::NoDriftAllowance], 2_000);
//! simulation.assert_replays(9);
//! ```

mod clock;
mod network;
mod report;
mod run;

use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

pub use clock::{Clock, MILLI, Nanos, nanos, rate, show};
pub use network::Network;
pub use report::{Hold, Report};
pub use run::Run;

/// Runs a world over many seeds, without a flaw or with a flaw `F`.
#[derive(Clone, Copy, Debug)]
pub struct Simulation<F> {
    world: fn(seed: u64, flaw: Option<F>, traced: bool) -> Report,
    seeds: u64,
}

impl<F: Copy + Debug + Send + Sync> Simulation<F> {
    /// A simulation of `world`. The function gets a seed, an optional flaw, and whether to record a
    /// [trace](Report::trace). All its random values must depend only on the seed, on any thread.
    pub const fn new(world: fn(seed: u64, flaw: Option<F>, traced: bool) -> Report) -> Self {
        Self { world, seeds: 10_000 }
    }

    /// Sets the number of seeds for [`assert_sound`](Self::assert_sound); 10,000 unless set.
    #[must_use]
    pub const fn with_seeds(self, seeds: u64) -> Self {
        Self { seeds, ..self }
    }

    /// Runs one seed. A panic is reported as a fault, without a trace.
    #[must_use]
    pub fn play(&self, seed: u64, flaw: Option<F>, traced: bool) -> Report {
        catch_unwind(AssertUnwindSafe(|| (self.world)(seed, flaw, traced)))
            .unwrap_or_else(|_printed| Report { faults: vec!["something panicked".to_owned()], ..Report::default() })
    }

    /// Runs the world without a flaw over many seeds, on all processors. The environment variable `HASP_SEEDS`
    /// replaces [their number](Self::with_seeds).
    ///
    /// If the variable `HASP_SEED` is set to a seed, this only prints the trace of that seed.
    ///
    /// # Panics
    ///
    /// If a seed has a fault, with the trace of the lowest such seed; if there are fewer than three holds per seed,
    /// because this would prove nothing; if one of the variables is not a number.
    #[track_caller]
    pub fn assert_sound(&self) {
        match number("HASP_SEED") {
            Some(seed) => println!("{}", self.describe(seed)),
            None => self.assert_sound_over(number("HASP_SEEDS").unwrap_or(self.seeds)),
        }
    }

    #[track_caller]
    fn assert_sound_over(&self, seeds: u64) {
        let (faulty, holds) = self.first_faulty(seeds, None);
        if let Some(seed) = faulty {
            panic!("{}\nreplay it with HASP_SEED={seed}", self.describe(seed));
        }
        println!("{seeds} seeds, {holds} holds");
        assert!(holds as u64 >= seeds * 3, "{holds} holds are too few to prove anything");
    }

    /// Runs the world with each of the `flaws`, over up to `seeds` seeds each, until a seed finds the flaw.
    ///
    /// # Panics
    ///
    /// If no seed finds a flaw, or if the first seed that does has a fault but no [overlap](Report::overlaps).
    #[track_caller]
    pub fn assert_finds(&self, flaws: impl IntoIterator<Item = F>, seeds: u64) {
        for flaw in flaws {
            let (faulty, _) = self.first_faulty(seeds, Some(flaw));
            let seed = faulty.unwrap_or_else(|| panic!("no seed finds the flaw {flaw:?}"));
            let Report { faults, overlaps, .. } = self.play(seed, Some(flaw), false);
            assert!(overlaps > 0, "{flaw:?}: {faults:?}");
            println!("{flaw:?}: {seed}: {}", faults[0]);
        }
    }

    /// Runs some seeds three times: on this thread, on another thread, and without a trace.
    ///
    /// # Panics
    ///
    /// If the runs of a seed differ, or if a trace has at most `lines` lines, because this would prove too little.
    #[track_caller]
    pub fn assert_replays(&self, lines: usize) {
        for seed in 0..20 {
            let first = self.play(seed, None, true);
            let second = std::thread::scope(|scope| scope.spawn(|| self.play(seed, None, true)).join());
            let second = second.expect("`play` catches panics");
            assert!(first.trace.len() > lines, "seed {seed}: {first:?}");
            assert_eq!(first.trace, second.trace);
            assert_eq!(first.holds, self.play(seed, None, false).holds);
        }
    }

    /// Runs seeds on all processors until one has a fault. Returns the lowest such seed, and the number of holds.
    fn first_faulty(&self, seeds: u64, flaw: Option<F>) -> (Option<u64>, usize) {
        let next = AtomicU64::new(0);
        let holds = AtomicUsize::new(0);
        let lowest = Mutex::new(None::<u64>);
        let faulty = || lowest.lock().unwrap_or_else(PoisonError::into_inner);
        let work = || {
            // Every seed that was taken is run to its end, so that no lower faulty seed is missed.
            while faulty().is_none() {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= seeds {
                    return;
                }
                let report = self.play(seed, flaw, false);
                holds.fetch_add(report.holds, Ordering::Relaxed);
                if !report.faults.is_empty() {
                    let mut faulty = faulty();
                    *faulty = Some(faulty.map_or(seed, |other| other.min(seed)));
                }
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..std::thread::available_parallelism().map_or(1, Into::into) {
                scope.spawn(work);
            }
        });
        (*faulty(), holds.load(Ordering::Relaxed))
    }

    /// The trace and the faults of a seed, for a person to read.
    fn describe(&self, seed: u64) -> String {
        let Report { faults, trace, .. } = self.play(seed, None, true);
        format!("{}\nseed {seed}: {faults:#?}", trace.join("\n"))
    }
}

fn number(variable: &str) -> Option<u64> {
    let value = std::env::var(variable).ok()?;
    Some(value.parse().unwrap_or_else(|_| panic!("{variable} must be a number, but is `{value}`")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Flaw {
        ActsTooLong,
        Harmless,
    }

    /// Three holds, one after the other. The seed `FAULTY` and all higher seeds have a fault.
    fn in_turn<const FAULTY: u64>(seed: u64, flaw: Option<Flaw>, traced: bool) -> Report {
        let late = Nanos::from(flaw == Some(Flaw::ActsTooLong) || flaw.is_none() && seed >= FAULTY);
        let mut report = Report::default();
        let holds = (0..3).map(|turn| Hold { from: turn * 10, until: turn * 10 + 10 + late, holder: 0 });
        report.judge("actor", holds.collect());
        if traced {
            report.trace.extend((0..4).map(|line| format!("line {line} of {seed}")));
        }
        report
    }

    #[test]
    fn a_sound_world_is_sound_and_replays_and_its_flaw_is_found() {
        let simulation = Simulation::new(in_turn::<1_000>);
        simulation.assert_sound_over(1_000);
        simulation.assert_replays(3);
        simulation.assert_finds([Flaw::ActsTooLong], 1);
    }

    #[test]
    #[should_panic(expected = "replay it with HASP_SEED=700")]
    fn the_lowest_faulty_seed_is_named() {
        Simulation::new(in_turn::<700>).assert_sound_over(1_000);
    }

    #[test]
    #[should_panic(expected = "no seed finds the flaw Harmless")]
    fn a_flaw_that_no_seed_shows_is_a_failure() {
        Simulation::new(in_turn::<1_000>).assert_finds([Flaw::ActsTooLong, Flaw::Harmless], 100);
    }

    #[test]
    #[should_panic(expected = "left behind")]
    fn a_flaw_that_shows_only_otherwise_is_a_failure() {
        let world = |_, _, _| Report { faults: vec!["something is left behind".to_owned()], ..Report::default() };
        Simulation::new(world).assert_finds([Flaw::ActsTooLong], 100);
    }

    #[test]
    #[should_panic(expected = "something panicked")]
    fn a_panic_is_a_fault() {
        Simulation::<Flaw>::new(|_, _, _| panic!("as it should")).assert_sound_over(1);
    }

    #[test]
    #[should_panic(expected = "too few")]
    fn a_world_without_holds_shows_nothing() {
        Simulation::<Flaw>::new(|_, _, _| Report::default()).assert_sound_over(100);
    }

    #[test]
    #[should_panic(expected = "seed 0")]
    fn a_trace_that_is_too_short_is_a_failure() {
        Simulation::new(in_turn::<1_000>).assert_replays(4);
    }

    #[test]
    #[should_panic(expected = "left == right")]
    fn a_world_that_is_not_the_same_again_is_a_failure() {
        Simulation::<Flaw>::new(|_, _, _| {
            let thread = format!("{:?}", std::thread::current().id());
            Report { trace: vec![thread], ..Report::default() }
        })
        .assert_replays(0);
    }
}
