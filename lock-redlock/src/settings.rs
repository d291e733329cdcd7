//! The settings of one Redlock, and the name, the keys and the ttls that follow from them.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::Claim;
use lock_core::{LockKey, Result};
use lock_redis::Ttl;

use crate::RedlockOptions;
use crate::entry::{Entry, Names};

#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) options: RedlockOptions,
    pub(crate) fenced: bool,
}

impl Settings {
    pub(crate) fn name(&self) -> &'static str {
        if self.fenced { "redlock-fenced" } else { "redlock" }
    }

    pub(crate) fn ttl(&self, ttl: Duration, operation: &'static str, key: &LockKey) -> Result<Ttl> {
        let ttl = Ttl::new(ttl, self.name(), operation).map_err(|error| error.with_key(key))?;
        Ok(ttl.with_fence_outlives(self.options.fence_outlives))
    }

    pub(crate) fn names(&self, key: &LockKey, operation: &'static str) -> Result<Names> {
        Names::new(&self.options.prefix, key, self.fenced, self.name(), operation)
    }

    pub(crate) fn entry(&self, claim: &Claim, operation: &'static str) -> Result<Arc<Entry>> {
        Ok(Arc::new(Entry::new(self.names(&claim.key, operation)?, claim)))
    }
}
