//! Runs a closure of `spawn_blocking`, which this crate calls a *job*.

use std::panic::resume_unwind;

use super::LockGuard;
use crate::driver::Dependant;
use crate::{Effect, Error, ErrorKind, Result};

/// Starts `work`. `held` is a guard or a set of guards from [`LockGuard::for_job`], and `guards` returns them as a
/// slice.
pub(crate) fn spawn<G, F, T>(held: G, guards: fn(&G) -> &[LockGuard], work: F) -> impl Future<Output = Result<T>> + Send
where
    G: Send + 'static,
    F: FnOnce(&G) -> T + Send + 'static,
    T: Send + 'static,
{
    let dependant = Dependant::current(&guards(&held)[0].handle.driver);
    let job = tokio::task::spawn_blocking(move || {
        let _dependant = dependant;
        let check = || guards(&held).iter().try_for_each(|guard| guard.watched().check_in("spawn_blocking"));
        guards(&held).iter().for_each(LockGuard::begin_job);
        // Only a real loss prevents the start. If a dropped guard did so too, a race with this thread would decide
        // whether the work runs.
        if guards(&held).iter().any(|guard| guard.watched().held.loss().is_some()) {
            check()?;
        }
        let value = work(&held);
        check().map(|()| value)
    });
    async {
        job.await.unwrap_or_else(|ended| match ended.try_into_panic() {
            Ok(panic) => resume_unwind(panic),
            Err(_cancelled) => {
                let message = "the work has not started, because its runtime has ended";
                Err(Error::new(ErrorKind::Unavailable, Effect::None, "lock-core", "spawn_blocking", message))
            }
        })
    }
}
