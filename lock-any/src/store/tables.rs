//! The error for a database without the tables of the locks.

use lock_core::backend::Backend;
use lock_core::{Advice, Effect, Error, ErrorKind, LockKey, Remedy, Result};

use crate::advice::remedy;

const MIGRATE: Advice = Advice::about(
    Remedy::Migration,
    "check the URL and the user's permissions; in a new database, or one ttl after the tables were dropped, run \
     {the migration}",
);

/// Fails if the backend cannot read its tables. It does not create them: they may have been dropped under a holder.
pub(super) async fn check(backend: &dyn Backend) -> Result<()> {
    let Err(error) = backend.inspect(&LockKey::new("hasp")?).await else { return Ok(()) };
    // The error matters more than a connection that does not end cleanly.
    let _closed = backend.close().await;
    if remedy(&error) != Some(Remedy::Migration) {
        return Err(error);
    }
    let problem = "the tables of the locks are missing";
    let missing = Error::new(ErrorKind::Rejected, Effect::None, backend.name(), "connect", problem);
    Err(missing.with_advice(MIGRATE).with_source(error))
}
