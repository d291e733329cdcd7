use std::io::{self, Write};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::try_join_all;
use lock_core::Moment;
use tokio::task::JoinSet;

use super::aim;
use super::case::Case;
use super::plot::{PLOTS, Plot, Step};
use super::run::Outcome;
use super::runner::Runner;
use super::status::{self, Status};
use super::target::Target;
use super::timeline::lock;

/// How many of the millions of cases a sweep with a time limit keeps in memory. Playing them takes hours.
const MAX_CASES: usize = 100_000;

/// Which cases to play. By default these are all cases with one disturbance.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Sweep {
    /// How many disturbances a case has at most; 1 unless set. Each further disturbance comes after the previous one,
    /// so it can also affect the requests that repair a failure. A case has at most one planned event.
    pub depth: usize,
    /// For how long the sweep starts new cases at each depth above 1. By default it plays all cases. The order is
    /// random, and prefers disturbances that follow each other closely.
    pub time: Option<Duration>,
    /// Plays one in this many cases, selected by their names; 1 unless set.
    pub one_in: u64,
    /// Disturbs only the main request of each plot, in each way; false unless set. This gives about twelve cases for
    /// each plot, and the same ones in every sweep. It requires a depth of 1. An unknown protocol has twice as many
    /// cases, because the first request of a call may be a read.
    pub is_aimed: bool,
    /// Plays only this plot; all unless set.
    pub plot: Option<String>,
    /// Uses only the disturbances whose names begin with one of these, such as `late`; all unless set.
    pub disturbances: &'static [&'static str],
    /// No more cases start after this many have failed; 10 unless set.
    pub max_failures: usize,
    /// How many cases run at the same time; 48 unless set. With more than two servers fewer run, because each client
    /// has a proxy for each server.
    pub parallel: usize,
    /// Prints no progress; false unless set.
    pub is_quiet: bool,
}

/// The result of a sweep.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Report {
    /// For each depth from 1, the number of runs in which all disturbances happened.
    pub runs: Vec<usize>,
    /// The number of cases that did not reach one of their positions. A case gets two attempts if all cases of depth 1
    /// are played, and one attempt otherwise.
    pub unreached: usize,
    /// The number of runs without a violation that were played again: a case that was not reached, or an undisturbed
    /// plot in which a call failed.
    pub repeated: usize,
    /// The runs with a violation.
    pub failures: Vec<Outcome>,
}

impl Sweep {
    /// Returns the defaults.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            depth: 1,
            time: None,
            one_in: 1,
            is_aimed: false,
            plot: None,
            disturbances: &[""],
            max_failures: 10,
            parallel: 48,
            is_quiet: false,
        }
    }

    /// Plays the cases. This raises the process's limit of open files as far as it may.
    ///
    /// It prints its progress on standard error, also in a test: first after 5 s, and later once a minute.
    ///
    /// # Errors
    ///
    /// `InvalidInput` for an unknown plot, or an aimed sweep of a greater depth. Another error if a client cannot
    /// connect, a plot does not work without a disturbance, or a planned event fails.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, locks may stay in the store, and a planned event that has begun goes on.
    pub async fn run(&self, target: Arc<dyn Target>) -> io::Result<Report> {
        if self.is_aimed && self.depth > 1 {
            return Err(invalid("an aimed sweep has one disturbance in each case; set `depth` to 1".to_owned()));
        }
        let has_transactions = target.transactions().is_some();
        let plots = PLOTS.iter().filter(|plot| has_transactions || !plot.steps.contains(&Step::Write));
        let plots = plots.filter(|plot| target.has_votes() || !plot.steps.contains(&Step::Occupy));
        let only = self.plot.as_deref().map(Plot::named).transpose().map_err(invalid)?;
        let mut plots: Vec<_> = plots.filter(|plot| only.is_none_or(|only| only == *plot)).collect();
        let runner = Runner::start(target).await?;
        plots.retain(|plot| runner.lacks_for(plot).is_none());
        let status = Mutex::default();
        // The test harness would swallow `eprint!`. Without standard error there is no reader.
        let print = |line: String| drop(io::stderr().write_all(line.as_bytes()));
        tokio::select! {
            report = self.search(&runner, plots, &status) => report,
            never = status::show(runner.backend_name(), &status, print), if !self.is_quiet => match never {},
        }
    }

    /// Plays one case, such as that of a failure.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if a disturbance cannot happen on this target, or if its backend lacks the plot's mode or cannot
    /// keep its record; otherwise as for [`run`](Self::run).
    ///
    /// # Cancel safety
    ///
    /// As for [`run`](Self::run).
    pub async fn repeat(target: Arc<dyn Target>, case: Case) -> io::Result<Outcome> {
        let runner = Runner::start(target).await?;
        if let Some(need) = runner.lacks_for(case.plot) {
            return Err(invalid(format!("`{}` needs {need}; choose another plot", case.plot.name)));
        }
        record(&runner, case.plot).await?;
        let events: Vec<_> = case.events().collect();
        let known = runner.target.events();
        match events[..] {
            [] => runner.play(case).await,
            [event] if known.contains(&event) => {
                Ok(runner.play_with(event, std::slice::from_ref(&case)).await?.remove(0))
            }
            _ => Err(invalid(format!("a case can have at most one event, which must be one of {known:?}"))),
        }
    }

    async fn search(
        &self,
        runner: &Arc<Runner>,
        mut plots: Vec<&'static Plot>,
        status: &Mutex<Status>,
    ) -> io::Result<Report> {
        let mut search = Search { sweep: self, runner, status, report: Report::default(), next: Vec::new() };
        if !self.is_aimed {
            // A plot's first run loads scripts and creates paths. No later run would reach the cases of those requests.
            for (outcome, repeated) in try_join_all(plots.iter().map(|plot| record(runner, plot))).await? {
                search.report.repeated += repeated;
                if !outcome.violations.is_empty() {
                    plots.retain(|plot| *plot != outcome.case.plot);
                    search.add(outcome);
                }
            }
        }
        for (outcome, repeated) in try_join_all(plots.into_iter().map(|plot| record(runner, plot))).await? {
            search.report.repeated += repeated;
            search.add(outcome);
        }
        for depth in 1..=self.depth {
            search.report.runs.push(0);
            *lock(status) = Status { depth, cases: 0, played: 0, failed: search.report.failures.len() };
            search.next.sort_unstable_by_key(|(rank, _)| *rank);
            let cases = search.next.drain(..).map(|(_, case)| case).collect();
            let mut unreached = search.play(cases, self.time.filter(|_| depth > 1)).await?;
            if depth == 1 && self.one_in <= 1 && !self.is_aimed {
                search.report.repeated += unreached.len();
                unreached = search.play(unreached, None).await?;
            }
            search.report.unreached += unreached.len();
        }
        Ok(search.report)
    }

    fn selects(&self, case: &Case) -> bool {
        let name = case.to_string();
        // FNV-1a, because the selection must not change with the version of Rust.
        let hash = name.bytes().fold(0x811c_9dc5, |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
        let last = name.rsplit('/').next().unwrap_or_default();
        case.events().count() <= 1
            && self.disturbances.iter().any(|start| last.starts_with(start))
            && u64::from(hash >> 8).is_multiple_of(self.one_in.max(1))
    }
}

impl Default for Sweep {
    fn default() -> Self {
        Self::new()
    }
}

fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, message)
}

/// Plays a plot without a disturbance. A backend that only fails, or that bypasses the proxies, would pass every check.
/// Also returns how often it was repeated.
async fn record(runner: &Arc<Runner>, plot: &'static Plot) -> io::Result<(Outcome, usize)> {
    let mut repeated = 0;
    loop {
        let outcome = Arc::clone(runner).play(Case { plot, faults: Vec::new() }).await?;
        if !outcome.violations.is_empty() || outcome.errors == 0 && !outcome.later.is_empty() {
            return Ok((outcome, repeated));
        } else if repeated == 4 {
            return Err(io::Error::other(format!("an undisturbed plot has errors, or sends no request: {outcome}")));
        }
        repeated += 1;
    }
}

/// A sweep in progress, one depth after the other.
struct Search<'a> {
    sweep: &'a Sweep,
    runner: &'a Arc<Runner>,
    status: &'a Mutex<Status>,
    report: Report,
    /// The cases of the next depth, each with its rank in their order.
    next: Vec<(u64, Case)>,
}

impl Search<'_> {
    /// Plays the cases, and returns those that did not reach their positions.
    async fn play(&mut self, cases: Vec<Case>, time: Option<Duration>) -> io::Result<Vec<Case>> {
        lock(self.status).cases += cases.len();
        let (planned, plain): (Vec<_>, Vec<_>) = cases.into_iter().partition(|case| case.events().next().is_some());
        let runner = self.runner;
        let mut unreached = Vec::new();
        let parallel = (self.sweep.parallel / runner.target.servers().len().div_ceil(2).max(1)).max(1);
        let end_of = |share: f64| time.map(|time| Moment::now().saturating_add(time.mul_f64(share)));
        let end = end_of(if planned.is_empty() { 1.0 } else { 0.75 });
        let mut plain = plain.into_iter();
        let mut running = JoinSet::new();
        loop {
            let room = if self.goes_on(end) { parallel - running.len() } else { 0 };
            running.extend(plain.by_ref().take(room).map(|case| Arc::clone(runner).play(case)));
            let Some(outcome) = running.join_next().await else { break };
            unreached.extend(self.add(outcome??));
        }
        for &event in runner.target.events() {
            let end = end_of(0.25 / runner.target.events().len() as f64);
            let cases: Vec<_> = planned.iter().filter(|case| case.events().eq([event])).cloned().collect();
            for cases in cases.chunks(parallel) {
                if self.goes_on(end) {
                    let outcomes = runner.play_with(event, cases).await?;
                    unreached.extend(outcomes.into_iter().filter_map(|outcome| self.add(outcome)));
                }
            }
        }
        Ok(unreached)
    }

    fn goes_on(&self, end: Option<Moment>) -> bool {
        self.report.failures.len() < self.sweep.max_failures.max(1) && end.is_none_or(|end| Moment::now() < end)
    }

    /// Counts a run, and derives the cases with one more disturbance. Returns its case if it was not reached.
    fn add(&mut self, outcome: Outcome) -> Option<Case> {
        lock(self.status).played += 1;
        if let Some(runs) = self.report.runs.last_mut() {
            *runs += usize::from(outcome.is_reached);
        }
        if !outcome.violations.is_empty() {
            lock(self.status).failed += 1;
            self.report.failures.push(outcome);
        } else if !outcome.is_reached {
            return Some(outcome.case);
        } else if self.sweep.is_aimed && outcome.case.faults.is_empty() {
            let target = &self.runner.target;
            let cases = aim::cases(outcome.case.plot, target.protocol().kind(), target.events());
            self.next.extend((0..).zip(cases).filter(|(_, case)| self.sweep.selects(case)));
        } else if outcome.case.faults.len() < self.sweep.depth {
            let Runner { target, scripts, .. } = &**self.runner;
            for (distance, message) in (1..).zip(&outcome.later) {
                for disturbance in message.disturbances(outcome.case.plot, &**target, scripts) {
                    let mut case = outcome.case.clone();
                    case.faults.push((message.position.clone(), disturbance));
                    let rank = u64::from(fastrand::u32(..)) * distance * distance;
                    self.next.extend(self.sweep.selects(&case).then_some((rank, case)));
                }
            }
            if self.sweep.time.is_some() && self.next.len() > 2 * MAX_CASES {
                self.next.select_nth_unstable_by_key(MAX_CASES, |(rank, _)| *rank);
                self.next.truncate(MAX_CASES);
            }
        }
        None
    }
}
