//! Checks for the trials. Their failure messages name the step and the key, and the expected and the actual result,
//! such as "release of `orders/42` after its lease has ended: expected NotHeld, got Released".

use std::fmt::{Debug, Display};
use std::panic::resume_unwind;
use std::time::Duration;

use lock_core::backend::{Backend, Grant};
use lock_core::{Error, ErrorKind, LockGuard, LockKey, Release, Result};
use tokio::task::JoinError;

/// How much later than expected an event may happen. This is far below the ttl of a lease that does not end within a
/// trial.
pub(super) const MARGIN: Duration = Duration::from_secs(8);

/// How long a trial may take.
pub(super) const TRIAL_TIMEOUT: Duration = Duration::from_secs(120);

/// Checks the result of a step. `step` names the key.
#[track_caller]
pub(super) fn expect<T: PartialEq + Debug>(step: impl Display, got: &T, wanted: &T) {
    assert!(got == wanted, "{step}: expected {wanted:?}, got {got:?}");
}

/// Checks a condition. `wanted` and `got` describe the expected and the actual result.
#[track_caller]
pub(super) fn expect_so(step: impl Display, so: bool, wanted: impl Display, got: impl Debug) {
    assert!(so, "{step}: expected {wanted}, got {got:?}");
}

/// Checks that the result is the error `Lost`.
#[track_caller]
pub(super) fn expect_lost<T: Debug>(step: impl Display, answer: Result<T>) {
    expect_error(step, answer, ErrorKind::Lost);
}

/// Checks that the result is an error of this kind, and returns it.
#[track_caller]
pub(super) fn expect_error<T: Debug>(step: impl Display, answer: Result<T>, wanted: ErrorKind) -> Error {
    match answer {
        Err(error) if error.kind() == wanted => error,
        Err(error) => panic!("{step}: expected an error of kind {wanted:?}, got {:?}: {error}", error.kind()),
        Ok(got) => panic!("{step}: expected an error of kind {wanted:?}, got {got:?}"),
    }
}

/// Checks that the result is not an error. Use it if an error would be the failure that the trial looks for.
#[track_caller]
pub(super) fn expect_ok<T>(step: impl Display, answer: Result<T>) -> T {
    answer.unwrap_or_else(|error| panic!("{step}: expected no error, got {:?}: {error}", error.kind()))
}

/// Checks that there is a value, and returns it.
#[track_caller]
pub(super) fn expect_some<T>(step: impl Display, got: Option<T>, wanted: &str) -> T {
    got.unwrap_or_else(|| panic!("{step}: expected {wanted}, got None"))
}

/// Releases a grant, and checks the answer.
pub(super) async fn expect_release(client: &dyn Backend, grant: &Grant, when: &str, wanted: Release) -> Result<()> {
    let got = client.release(grant).await?;
    expect(format!("release of `{}` {when}", grant.claim.key), &got, &wanted);
    Ok(())
}

/// Releases a grant whose lock is held.
pub(super) async fn release_held(client: &dyn Backend, grant: &Grant) -> Result<()> {
    expect_release(client, grant, "while it is held", Release::Released).await
}

/// Releases a guard whose lock is held.
pub(super) async fn release_guard(guard: LockGuard) -> Result<()> {
    let step = format!("release of the guard of `{}` while it is held", guard.key());
    expect(step, &guard.release().await?, &Release::Released);
    Ok(())
}

/// Force-releases a lock, and checks the answer.
pub(super) async fn expect_force(client: &dyn Backend, key: &LockKey, when: &str, wanted: Release) -> Result<()> {
    let got = client.force_release(key).await?;
    expect(format!("force_release of `{key}` {when}"), &got, &wanted);
    Ok(())
}

/// The output of a task that has ended. If a check in the task has failed, the trial fails with the same message.
pub(super) fn output<T>(ended: Result<T, JoinError>) -> T {
    ended.unwrap_or_else(|failed| resume_unwind(failed.into_panic()))
}

/// The output of a step, which must end within `max_wait`.
pub(super) async fn within<T>(max_wait: Duration, step: impl Display, future: impl Future<Output = T>) -> T {
    let ended = tokio::time::timeout(max_wait, future).await;
    ended.unwrap_or_else(|_elapsed| panic!("{step}: expected to end within {max_wait:?}, but it is still running"))
}

/// The output of a step, which must end soon.
pub(super) async fn soon<T>(step: impl Display, future: impl Future<Output = T>) -> T {
    within(MARGIN, step, future).await
}
