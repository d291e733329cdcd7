//! What the libraries and the program `hasp` must agree on. It may change in any release.

use std::time::Duration;

use crate::Error;

/// Separates the job's key from the run's id in the key of a record.
pub const RECORD_SEPARATOR: &str = crate::lock::once::SEPARATOR;

/// The `name:` of a warning about something that endangers no lock, no record of a run and no secret. `hasp --quiet`
/// prints all other warnings, so cron mails them.
pub const NO_DANGER: &str = "no danger";

/// The `target:` of the warning that the store refuses a waiter. `hasp` hides the other warnings of this crate.
pub const REFUSAL_TARGET: &str = "lock_core::driver::refusal";

/// An outage or a refusal that lasts for longer is no switchover or failover.
pub const LONGEST_OUTAGE: Duration = Duration::from_secs(180);

/// Returns whether a waiter tries again after `error`. `has_worked` says that its requests have worked before.
#[must_use]
pub fn is_worth_retrying(error: &Error, has_worked: bool) -> bool {
    error.is_worth_retrying(has_worked)
}

/// Returns whether a standby ends if `error` lasts for [`LONGEST_OUTAGE`], because a restart may bring a new login.
#[must_use]
pub fn may_need_new_login(error: &Error) -> bool {
    error.may_need_new_login()
}
