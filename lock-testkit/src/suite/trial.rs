use std::any::type_name;
use std::pin::Pin;

use libtest_mimic::Failed;
use lock_core::backend::{Exclusion, Expiry, Fencing, OwnerCheck, WakeUp};
use lock_core::{Mode, Result};

use super::expect::TRIAL_TIMEOUT;
use super::fixture::{Clock, Fixture};
use super::steps::permit;

pub(super) struct Trial {
    /// The file and a sentence, such as `release::a_second_one_answers_not_held`.
    pub(super) name: String,
    pub(super) run: Run,
}

type Run = Box<dyn FnOnce(&dyn Fixture) -> Result<(), Failed> + Send>;

/// The trials for a backend, and the properties that determine which trials apply.
pub(super) struct Suite {
    pub(super) trials: Vec<Trial>,
    /// A trial with many similar rounds runs only every n-th round.
    pub(super) stride: usize,
    /// An entry that is not renewed ends by its own ttl.
    pub(super) entry: bool,
    /// An entry ends with its session.
    pub(super) session: bool,
    /// A lock can stay held without its client.
    pub(super) outlives_client: bool,
    /// The backend sends requests to another process.
    pub(super) remote: bool,
    pub(super) fair: bool,
    pub(super) idempotent: bool,
    pub(super) reentrant: bool,
    pub(super) fenced: bool,
    /// The first token of a key is the server's time.
    pub(super) server_clock: bool,
    /// The store compares the owner before it acts.
    pub(super) checked_release: bool,
    pub(super) checked_renewal: bool,
    /// The store compares the owner and acts in one atomic step.
    pub(super) atomic_release: bool,
    pub(super) atomic_renewal: bool,
    /// The store notifies waiters.
    pub(super) notified: bool,
    pub(super) excludes: bool,
    pub(super) shared: bool,
    pub(super) permits: bool,
}

impl Suite {
    pub(super) fn new(fixture: &dyn Fixture) -> Self {
        let guarantees = fixture.guarantees();
        Self {
            trials: Vec::new(),
            stride: 1,
            entry: guarantees.expiry == Expiry::Entry,
            session: guarantees.expiry == Expiry::Session,
            outlives_client: guarantees.outlives_client,
            remote: !guarantees.request_limit.is_zero(),
            fair: guarantees.fair,
            idempotent: guarantees.idempotent_acquire,
            reentrant: guarantees.reentrant,
            fenced: guarantees.fencing != Fencing::None,
            server_clock: guarantees.fencing == Fencing::ServerClock,
            checked_release: guarantees.release_check != OwnerCheck::None,
            checked_renewal: guarantees.renew_check != OwnerCheck::None,
            atomic_release: guarantees.release_check == OwnerCheck::Atomic,
            atomic_renewal: guarantees.renew_check == OwnerCheck::Atomic,
            notified: guarantees.wake_up != WakeUp::Poll,
            excludes: guarantees.exclusion != Exclusion::BestEffort,
            shared: fixture.supports(Mode::Shared),
            permits: fixture.supports(permit(1)),
        }
    }

    /// Adds a trial for every backend.
    pub(super) fn always(
        &mut self,
        name: &'static str,
        trial: impl AsyncFnOnce(&dyn Fixture) -> Result<()> + Send + 'static,
    ) {
        self.when(true, name, trial);
    }

    /// Adds a trial if `applies` is true.
    pub(super) fn when(
        &mut self,
        applies: bool,
        name: impl Into<String>,
        trial: impl AsyncFnOnce(&dyn Fixture) -> Result<()> + Send + 'static,
    ) {
        if applies {
            let name = name.into();
            self.trials.push(Trial { name, run: Box::new(|fixture| run(fixture, Box::pin(trial(fixture)))) });
        }
    }

    /// Adds a trial for readers and one for three permits, as far as the backend has these modes. They are named after
    /// the function `trial`.
    pub(super) fn in_both_modes<T>(&mut self, applies: bool, trial: T)
    where
        T: AsyncFnOnce(&dyn Fixture, Mode) -> Result<()> + Copy + Send + 'static,
    {
        let name = type_name::<T>().rsplit("::").next().unwrap_or_default();
        for (is_supported, group, mode) in [(self.shared, "shared", Mode::Shared), (self.permits, "permit", permit(3))]
        {
            let name = format!("{group}::{name}");
            self.when(applies && is_supported, name, async move |fixture| trial(fixture, mode).await);
        }
    }
}

fn run(fixture: &dyn Fixture, trial: Pin<Box<dyn Future<Output = Result<()>> + '_>>) -> Result<(), Failed> {
    let mut runtime = match fixture.clock() {
        Clock::Real => tokio::runtime::Builder::new_multi_thread(),
        Clock::Virtual => tokio::runtime::Builder::new_current_thread(),
    };
    let runtime = runtime.worker_threads(2).start_paused(fixture.clock() == Clock::Virtual).enable_all().build()?;
    match runtime.block_on(async { tokio::time::timeout(TRIAL_TIMEOUT, trial).await }) {
        Ok(outcome) => Ok(outcome?),
        Err(_elapsed) => Err(format!("the trial did not end within {TRIAL_TIMEOUT:?}").into()),
    }
}
