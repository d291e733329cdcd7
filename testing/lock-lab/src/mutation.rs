//! Runs every mutant in the scenarios or the sweep that must detect its flaw.

use std::path::Path;

use futures_util::future::try_join_all;
use lock_testkit::repetition;
use lock_testkit::sweep::Outcome;

use crate::existing::ExistingServers;
use crate::failure::Failure;
use crate::figure::Figure;
use crate::matrix::{self, Cell};
use crate::mutant::{Mutant, catalogue as mutants, hidden, swept};
use crate::progress::Progress;
use crate::scenario::{Expected, Observed, catalogue as scenarios};
use crate::sweep::Subject;

/// The scenario without a fault. Every mutant must hold in it. If a mutant breaks even without a fault, its failure in
/// the other scenarios does not show that they detect its flaw.
const NO_FAULT: &str = "C1";

/// A mutant in one scenario.
#[derive(Debug)]
#[non_exhaustive]
pub struct MutantRun {
    /// The mutant.
    pub mutant: Mutant,
    /// The scenario and its outcome.
    pub cell: Cell,
    /// Whether the version of the server makes the flaw harmless.
    is_hidden: bool,
}

/// What a [`MutantRun`] shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// The mutant holds without a fault, as it must.
    Holds,
    /// The scenario detects the flaw: the mutant breaks, and a correct strategy of its kind holds.
    Detected,
    /// The mutant breaks although there is no fault.
    FailsWithoutFault,
    /// The scenario does not detect the flaw.
    Undetected,
    /// The scenario does not detect the flaw, as expected: this version of the server makes it harmless.
    Hidden,
}

impl Verdict {
    /// Whether the run went as it must.
    #[must_use]
    pub const fn is_expected(self) -> bool {
        matches!(self, Self::Holds | Self::Detected | Self::Hidden)
    }
}

impl MutantRun {
    /// What the run shows.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        let Cell { scenario, outcome, .. } = &self.cell;
        let kind_holds = matches!(outcome.expected, Expected::Holds(_) | Expected::Overlaps(_));
        if scenario.id == NO_FAULT {
            let holds = kind_holds && outcome.observed == Observed::Holds;
            return if holds { Verdict::Holds } else { Verdict::FailsWithoutFault };
        }
        let is_seen = outcome.seen.iter().any(|seen| scenario.breaks_by.contains(&seen.anomaly))
            || outcome.figures.iter().any(Figure::is_too_much);
        if kind_holds && is_seen {
            Verdict::Detected
        } else if self.is_hidden && outcome.observed == Observed::Holds {
            Verdict::Hidden
        } else {
            Verdict::Undetected
        }
    }
}

/// Runs every mutant without a fault, and in each scenario that must detect it. `program` is the executable of the
/// contenders.
///
/// # Errors
///
/// If a lab cannot be started.
///
/// # Cancel safety
///
/// Cancel safe: the servers end with the future.
pub async fn run(program: &Path, progress: &mut Progress) -> Result<Vec<MutantRun>, Failure> {
    let (mut played, mut pairs) = (Vec::new(), Vec::new());
    for mutant in mutants::all() {
        for id in [NO_FAULT].iter().chain(mutant.detected_by) {
            played.push(mutant);
            pairs.push((scenarios::find(id)?, mutant.strategy()));
        }
    }
    let mut cells = Vec::new();
    matrix::play(program, &ExistingServers::default(), pairs, progress, &mut cells).await?;
    let run = |(mutant, cell)| Ok(MutantRun { is_hidden: hidden::is_hidden(&mutant)?, mutant, cell });
    played.into_iter().zip(cells).map(run).collect()
}

/// Sweeps the mutants that have no scenario. Returns each with the disturbed run that detects it, if there is one.
///
/// # Errors
///
/// If the servers cannot be started.
///
/// # Cancel safety
///
/// Cancel safe: the servers end with their runs.
pub async fn sweep() -> Result<Vec<(Mutant, Option<Outcome>)>, Failure> {
    let sweeps = swept::all().map(async |(mutant, sweep)| {
        // On a busy machine, the one run that shows a flaw may take another course.
        for attempt in 0..3 {
            if attempt > 0 {
                repetition::report(format_args!("the sweep of {}", mutant.name), "it did not show the flaw");
            }
            let report = sweep.run(Subject::of(mutant.strategy())[0].start().await?).await?;
            if let Some(failure) = report.failures.into_iter().next() {
                return Ok((mutant, (report.runs[0] > 0).then_some(failure)));
            }
        }
        Ok((mutant, None))
    });
    try_join_all(sweeps).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mutant_runs_in_scenarios_where_its_kind_holds() {
        for mutant in mutants::all() {
            assert!(!mutant.detected_by.is_empty(), "{mutant:?}");
            assert!(mutant.strategy().name().starts_with("mutant-"), "{mutant:?}");
            for id in mutant.detected_by {
                let expected = scenarios::find(id).unwrap().expect(mutant.strategy().kind());
                assert!(matches!(expected, Expected::Holds(_) | Expected::Overlaps(_)), "{id} of {mutant:?}");
            }
        }
    }
}
