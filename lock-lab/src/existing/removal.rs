//! Removes the keys of a run from existing servers, and nothing else.

use std::time::Duration;

use lock_stores::client;

use super::ExistingServers;
use crate::failure::Failure;

impl ExistingServers {
    /// Removes every key of the run. Call it when all clients of the run have ended.
    ///
    /// # Errors
    ///
    /// If a store cannot be reached, or refuses a request. The error names the keys that may be left.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the remaining keys are left, and it can be called again.
    pub async fn remove_keys(&self) -> Result<(), Failure> {
        const LIMIT: Duration = Duration::from_secs(60);

        let removing = async {
            for existing in &self.stores {
                // The last request of a client that was killed may arrive late, so look again.
                while client(existing.store)?.remove(&existing.urls, &self.run).await? > 0 {}
            }
            Ok(())
        };
        let removed = tokio::time::timeout(LIMIT, removing).await;
        let removed: Result<(), Failure> = removed.unwrap_or_else(|_| Err(format!("not done after {LIMIT:?}").into()));
        removed.map_err(|error| {
            format!("keys of this run may be left on your servers: {error}; remove those with `{}`", self.run).into()
        })
    }
}
