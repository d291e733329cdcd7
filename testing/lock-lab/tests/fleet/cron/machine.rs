//! The program of one machine: it starts each run when its own wall clock says so.

use std::fs::File;
use std::time::{Duration, SystemTime};
use std::{future, io, thread};

use lock_core::{ErrorKind, Lease, Once, Options, Run};
use lock_stores::Failure;
use nix::sys::signal::{Signal, raise};
use serde::{Deserialize, Serialize};

use super::{INTERVAL, KEY, Method, RUNS, Report, Setup};
use crate::worker::report;

/// The shortest that etcd grants. A machine that is killed inside a run holds up the others for so long.
const TTL: Duration = Duration::from_secs(1);
const KEEP: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Step {
    /// With the time by its wall clock.
    Booted(Duration),
    Began,
    /// The body has had its effect.
    Worked,
    Mishap(Mishap),
    Done,
    Failed,
    Skipped,
    /// `Unavailable` or `Lost`.
    Error,
    /// The machine turns to the next run.
    Passed,
}

/// What happens to the first machine that reaches this point of a run. All but one are kills.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Mishap {
    BeforeCall,
    /// During the first requests, which are the record of `at_most_once`.
    EarlyInCall,
    InBody,
    BodyFails,
    AtEndOfBody,
    /// During the last requests, which are the record of `at_least_once`.
    LateInCall,
    AfterCall,
}

impl Mishap {
    pub(super) const ALL: [Self; 7] = [
        Self::BeforeCall,
        Self::EarlyInCall,
        Self::InBody,
        Self::BodyFails,
        Self::AtEndOfBody,
        Self::LateInCall,
        Self::AfterCall,
    ];

    /// Every seventh run has one.
    fn of(run: u32) -> Option<Self> {
        (run % 7 == 6).then(|| Self::ALL[run as usize / 7 % Self::ALL.len()])
    }
}

pub(crate) async fn work(setup: Setup) -> Result<(), Failure> {
    Job { setup: &setup, run: setup.next }.report(Step::Booted(wall_clock()));
    let locks = setup.client.connect(Options::new().with_lease(Lease::renewed(TTL))).await?;
    for run in setup.next..RUNS {
        let scheduled = setup.epoch + INTERVAL * run;
        tokio::time::sleep(scheduled.saturating_sub(wall_clock())).await;
        Job { setup: &setup, run }.call(&locks.lock(KEY)?.once(scheduled.as_millis().to_string(), KEEP)?).await?;
    }
    // So the test knows that a machine which has ended was killed.
    future::pending().await
}

struct Job<'a> {
    setup: &'a Setup,
    run: u32,
}

impl Job<'_> {
    async fn call(&self, once: &Once) -> Result<(), Failure> {
        self.reach(Mishap::BeforeCall);
        self.reach(Mishap::EarlyInCall);
        loop {
            let answer = match self.setup.method {
                Method::AtMostOnce => once.at_most_once(async || self.body().await).await.map(step),
                Method::AtLeastOnce => once.at_least_once(async |_| self.body().await).await.map(step),
            };
            match answer {
                Ok(step) => break self.report(step),
                Err(error) if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Lost) => {
                    self.report(Step::Error);
                }
                Err(error) => return Err(error.into()),
            }
        }
        self.reach(Mishap::AfterCall);
        self.report(Step::Passed);
        Ok(())
    }

    async fn body(&self) -> Result<(), ()> {
        self.report(Step::Began);
        tokio::time::sleep(Duration::from_millis(2)).await;
        self.reach(Mishap::InBody);
        if self.reach(Mishap::BodyFails) {
            return Err(());
        }
        self.report(Step::Worked);
        self.reach(Mishap::AtEndOfBody);
        self.reach(Mishap::LateInCall);
        Ok(())
    }

    /// Lets the mishap happen if it is that of the run, and no machine has had it yet.
    fn reach(&self, mishap: Mishap) -> bool {
        if Mishap::of(self.run) != Some(mishap) {
            return false;
        }
        match File::create_new(self.setup.folder.join(self.run.to_string())) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return false,
            mark => drop(mark.expect("the directory can be written")),
        }
        self.report(Step::Mishap(mishap));
        let die = || raise(Signal::SIGKILL).expect("a process can end itself");
        match mishap {
            Mishap::BodyFails => {}
            Mishap::EarlyInCall | Mishap::LateInCall => drop(thread::spawn(move || {
                thread::sleep(Duration::from_micros(fastrand::u64(..4_000)));
                die();
            })),
            Mishap::BeforeCall | Mishap::InBody | Mishap::AtEndOfBody | Mishap::AfterCall => die(),
        }
        true
    }

    fn report(&self, step: Step) {
        report(&Report { machine: self.setup.machine, run: self.run, step });
    }
}

#[allow(clippy::needless_pass_by_value, reason = "it is passed to `map`")]
fn step<T, E>(run: Run<T, E>) -> Step {
    match run {
        Run::Done(_) => Step::Done,
        Run::Failed(_) => Step::Failed,
        Run::Skipped => Step::Skipped,
    }
}

fn wall_clock() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970")
}
