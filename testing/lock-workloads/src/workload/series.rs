//! Measures workloads in rounds.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lock_lab::progress::Progress;
use lock_lab::strategy::Strategy;

use super::Workload;
use super::repetitions::Repetitions;
use super::results;
use super::run::{Round, Run};
use super::size::Size;
use super::subject::Subject;
use crate::data::Measurement;
use crate::peer::Peer;
use crate::stores::Stores;
use crate::variant::CLUSTER;

/// What was measured up to now.
#[derive(Debug, Default)]
pub struct Measured {
    /// A measurement for each workload, each value of its parameter, and each subject.
    pub measurements: Vec<Measurement>,
    /// The workloads that could not be finished, a sentence each.
    pub failures: Vec<String>,
}

/// Measures the strategies, the peers, and the floors of their stores.
///
/// The workloads take turns after each round. So the rounds of each are spread over the whole run, and their range shows
/// how much the load of the machine changes meanwhile.
///
/// # Cancel safety
///
/// Cancel safe: `measured` has all rounds that were complete.
pub fn measure<'a>(
    workloads: &'a [(Workload, Size)],
    strategies: &'a [Strategy],
    peers: &'a [Peer],
    stores: &'a Stores,
    progress: &'a mut Progress,
    measured: &'a mut Measured,
) -> BoxFuture<'a, ()> {
    // Without the box, all workloads would be compiled in the crate that awaits them, which is not optimised.
    play_in_turns(workloads, strategies, peers, stores, progress, measured).boxed()
}

async fn play_in_turns(
    workloads: &[(Workload, Size)],
    strategies: &[Strategy],
    peers: &[Peer],
    stores: &Stores,
    progress: &mut Progress,
    measured: &mut Measured,
) {
    let mut series = Vec::new();
    for (workload, size) in workloads {
        let parameters = size.at.iter().copied().map(Some).chain(size.at.is_empty().then_some(None));
        series.extend(parameters.map(|at| {
            let size = Size { rounds: size.rounds_with(at), ..*size };
            let mut subjects = workload.subjects(at, strategies, peers);
            subjects.retain(|subject| stores.has(subject.store()));
            subjects.retain(|subject| workload.name_of(subject) != CLUSTER || stores.has_cluster());
            Series::new(*workload, size, at, subjects)
        }));
    }
    series.retain(|series| !series.subjects.is_empty());
    progress.expect(series.iter().map(Series::steps).sum());
    let passes = series.iter().map(|series| series.size.rounds).max().unwrap_or(0);
    for pass in 0..passes {
        for at in 0..series.len() {
            if !series[at].is_due(pass, passes) {
                continue;
            }
            progress.step(series[at].step());
            if let Err(failure) = series[at].play(stores, progress).await {
                measured.failures.push(failure);
            }
            measured.measurements = series.iter().flat_map(Series::measurements).collect();
        }
    }
}

/// The rounds of a workload with one value of its parameter.
struct Series {
    workload: Workload,
    size: Size,
    at: Option<u32>,
    subjects: Vec<Subject>,
    rounds: Vec<Round>,
    has_failed: bool,
}

impl Series {
    const fn new(workload: Workload, size: Size, at: Option<u32>, subjects: Vec<Subject>) -> Self {
        Self { workload, size, at, subjects, rounds: Vec::new(), has_failed: false }
    }

    fn steps(&self) -> usize {
        self.size.rounds.div_ceil(self.workload.rounds_at_once(self.size))
    }

    /// Whether it has fewer rounds than its share of this pass.
    fn is_due(&self, pass: usize, passes: usize) -> bool {
        !self.has_failed && self.rounds.len() * passes <= pass * self.size.rounds
    }

    /// The name of the next step.
    fn step(&self) -> String {
        let (next, all) = (self.rounds.len() + 1, self.size.rounds);
        let round = if self.steps() > 1 { format!(" (round {next} of {all})") } else { String::new() };
        self.workload.name_with(self.at) + &round
    }

    async fn play(&mut self, stores: &Stores, progress: &Progress) -> Result<(), String> {
        let (stores, repetitions) = (&stores.with_long_limits(self.size.is_tiny), &Repetitions::new(self.workload));
        let run = Run { stores, subjects: &self.subjects, size: self.size, repetitions };
        let played = self.workload.play(&run, self.at.unwrap_or(1)).await;
        if let count @ 1.. = repetitions.count() {
            progress.warn(format_args!("repetitions in the workload {}: {count}", self.workload.name()));
        }
        self.has_failed = played.is_err();
        self.rounds.extend(played.map_err(|error| format!("workload {}: {error}", self.workload.name()))?);
        Ok(())
    }

    fn measurements(&self) -> Vec<Measurement> {
        if self.rounds.is_empty() {
            return Vec::new();
        }
        results::measurements(self.workload, self.at, &self.subjects, &self.rounds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rounds_of_all_workloads_are_spread_over_the_whole_run() {
        let size = |rounds| Size { rounds, ..Size::tiny(Workload::Uncontended) };
        let played = |rounds: usize, at_once: usize| -> Vec<usize> {
            let mut series = Series::new(Workload::Uncontended, size(rounds), None, Vec::new());
            let due = |pass: &usize| {
                let is_due = series.is_due(*pass, 9);
                series.rounds.extend(vec![Vec::new(); if is_due { at_once } else { 0 }]);
                is_due
            };
            (0..9).filter(due).collect()
        };
        assert_eq!(played(9, 1), (0..9).collect::<Vec<_>>());
        assert_eq!(played(5, 1), [0, 2, 4, 6, 8]);
        assert_eq!(played(6, 2), [0, 3, 6]);
        assert_eq!(played(7, 7), [0]);
    }
}
