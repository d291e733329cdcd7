//! Locks that a majority of independent Redis servers keeps.

use std::sync::Arc;
use std::time::Duration;

use lock_core::Result;
use lock_core::backend::Backend;
use lock_redis::ConnectionOptions;
use lock_redlock::RedlockOptions;

use crate::failure::Failure;
use crate::store::redis;
use crate::store::url::Url;

/// The nodes of a Redlock. Its parameters stand in the URL of the last node.
#[derive(Clone)]
pub(crate) struct Redlock {
    /// URLs for lock-redis. They may contain passwords.
    pub(crate) nodes: Vec<String>,
    is_fenced: bool,
    options: RedlockOptions,
}

impl Redlock {
    pub(super) fn read(mut nodes: Vec<Url>, connect_limit: Duration) -> Result<Self, Failure> {
        let (mut is_fenced, mut options) = (true, RedlockOptions::new());
        options.connection = ConnectionOptions::new().with_quick_start(true).with_connect_limit(connect_limit);
        if let Some(last) = nodes.last_mut() {
            is_fenced = last.take_strategy(&["fenced", "plain"], "redlock-")? == "fenced";
            if let Some(retention) = last.take_duration("retention")? {
                options = options.with_fence_outlives(retention);
            }
            if let Some(prefix) = last.take("prefix") {
                options = options.with_prefix(prefix);
            }
        }
        let nodes = nodes.iter().map(redis::server).collect::<Result<_, _>>()?;
        Ok(Self { nodes, is_fenced, options })
    }

    pub(super) async fn connect(&self) -> Result<Arc<dyn Backend>> {
        let redlock = lock_redlock::Redlock::connect_with(&self.nodes, self.options.clone()).await?;
        Ok(Arc::new(if self.is_fenced { redlock.fenced() } else { redlock }))
    }
}
