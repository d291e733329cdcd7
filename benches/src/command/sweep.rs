use std::io;
use std::time::Duration;

use clap::Args;
use futures_util::StreamExt;
use lock_lab::failure::Failure;
use lock_lab::named;
use lock_lab::sweep::{self, Subject};
use lock_testkit::sweep::{Case, Sweep as Options};

use crate::exit::Misuse;
use crate::selection::is_outside_lab;

/// Disturb each message of a strategy in each way, and check that a lock never has two holders.
///
/// The sweep records the requests and pushes of a few short plots on real servers. Then it plays each plot again for
/// each message and each disturbance: the message or its reply is lost or late, the server refuses it, the connection
/// is cut, the caller is cancelled, or a planned failover happens. A rival tries to acquire the lock all the time.
///
/// A reply may also be cut off halfway, and the server may briefly pause writes or be down. Each call that may retry
/// must still succeed, and a job must run once.
///
/// A failure prints its time line, and the command that repeats it. The exit code is then 1.
#[derive(Debug, Args)]
pub(crate) struct Sweep {
    /// The strategies or mutants, separated by commas [default: all that have a server and promise exclusion, except
    /// mysql].
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    strategy: Vec<String>,
    /// Only this way to connect: direct; for Redis also pool, sentinel, cluster or cluster-unsharded; for PostgreSQL
    /// also pooler.
    #[arg(long, value_name = "WAY")]
    via: Option<String>,
    /// Only this plot: free, queue, extend, cancel, release-after, expiry, force, batch, elect or all (a set of two
    /// keys); except for zookeeper and postgres-advisory also at-most-once or at-least-once; for postgres-lease also
    /// fence or late-fence; for Redlock also missing-vote; for redis-reentrant also re-entry. With semaphores also
    /// permits, permit-expiry, permit-force or tasks; with shared locks also shared, shared-queue, shared-extend or
    /// crowd, and for postgres-lease shared-fence or shared-late-fence.
    #[arg(long, value_name = "NAME", conflicts_with = "case")]
    plot: Option<Case>,
    /// How many disturbances a run has at most: 1 or 2 [default: 1].
    #[arg(long, value_name = "N", default_value_t = 1, hide_default_value = true)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=2))]
    depth: u8,
    /// How long to play random runs of depth 2, in addition to all of depth 1 [default: 1200].
    #[arg(long, default_value_t = 1200, hide_default_value = true, requires = "depth")]
    seconds: u32,
    /// Play only the aimed sweep, as CI does: apply each disturbance only to the main request of each plot.
    #[arg(long, conflicts_with = "depth")]
    quick: bool,
    /// Play one case and print its time line, such as `queue` or `extend,a/EVALSHA/1/late:2`.
    #[arg(long, requires = "strategy", conflicts_with_all = ["depth", "quick"])]
    case: Option<Case>,
}

impl Sweep {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let subjects = self.subjects()?;
        if let Some(case) = &self.case {
            return repeat(subjects, case).await;
        }
        let mut options = if self.quick { sweep::quick() } else { Options::new() };
        options.depth = self.depth.into();
        options.plot = self.plot.as_ref().map(Case::to_string);
        options.time = Some(Duration::from_secs(self.seconds.into()));
        let time = if self.quick || self.plot.is_some() { "minutes" } else { "an hour or more" };
        eprintln!("Sweeping; each of the {} results may take {time}", subjects.len());
        let (mut reports, mut runs, mut failures) = (sweep::run(subjects, options), 0, 0);
        let mut first_error = None;
        while let Some(ended) = reports.next().await {
            let (subject, report) = match ended {
                Ok(ended) => ended,
                Err(error) => {
                    eprintln!("warning: going on without one result: {error}");
                    first_error.get_or_insert(error);
                    continue;
                }
            };
            for failure in &report.failures {
                println!("\nFAILED  {subject}: {failure}To repeat it: {}\n", subject.command(&failure.case));
            }
            let depths = (1..).zip(&report.runs).map(|(depth, runs)| format!("{runs:>5} runs of depth {depth}, "));
            let (depths, failed) = (depths.collect::<String>(), report.failures.len());
            let (repeated, unreached) = (report.repeated, report.unreached);
            println!("{subject:<38}{depths}{repeated:>4} repeated, {unreached:>4} cases not reached, {failed} failed");
            runs += report.runs.iter().sum::<usize>();
            failures += failed;
        }
        if let Some(error) = first_error {
            return Err(error);
        }
        if runs + failures == 0 {
            return Err(Misuse("these options select no run; leave out --plot or --quick".to_owned()).into());
        }
        println!("{runs} runs, {failures} with a violation");
        Ok(u8::from(failures > 0))
    }

    fn subjects(&self) -> Result<Vec<Subject>, Failure> {
        let mut subjects = if self.strategy.is_empty() { Subject::all() } else { Vec::new() };
        subjects.retain(|subject| !is_outside_lab(subject.strategy().name()));
        for name in &self.strategy {
            let ways = Subject::of(named::one(name)?);
            if ways.is_empty() {
                return Err(Misuse(format!("{name} cannot be swept: it sends no messages")).into());
            }
            subjects.extend(ways);
        }
        if let Some(way) = &self.via {
            let mut known: Vec<_> = subjects.iter().map(Subject::way).collect();
            known.sort_unstable();
            known.dedup();
            subjects.retain(|subject| subject.way() == way);
            if subjects.is_empty() {
                return Err(Misuse(format!("there is no way `{way}` here; choose one of {}", known.join(", "))).into());
            }
        }
        Ok(subjects)
    }
}

async fn repeat(subjects: Vec<Subject>, case: &Case) -> Result<u8, Failure> {
    let mut is_right = true;
    for subject in subjects {
        let outcome = match Options::repeat(subject.start().await?, case.clone()).await {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return Err(Misuse(error.to_string()).into()),
            outcome => outcome?,
        };
        print!("{subject}: {outcome}");
        if !outcome.is_reached {
            println!("Inconclusive: a message of the case was not sent in this run");
        } else if outcome.violations.is_empty() {
            println!("No violation");
        }
        is_right &= outcome.is_reached && outcome.violations.is_empty();
    }
    Ok(u8::from(!is_right))
}
