//! Locks that a majority of independent Redis servers keeps.

use std::sync::Arc;

use lock_core::Result;
use lock_core::backend::Backend;
use lock_redlock::RedlockOptions;

use crate::store::Limits;
use crate::store::redis::{self, Access};
use crate::store::tls::Files;
use crate::store::url::Url;

/// The nodes of a Redlock. Its parameters are in the URL of the last node.
#[derive(Clone)]
pub struct Redlock {
    /// URLs for lock-redis. They may contain passwords.
    pub nodes: Vec<String>,
    pub access: Access,
    is_fenced: bool,
    options: RedlockOptions,
}

impl Redlock {
    pub(super) fn read(mut nodes: Vec<Url>, limits: Limits) -> Result<Self, String> {
        let mut is_fenced = true;
        let mut options = RedlockOptions::new();
        let mut files = Files::default();
        let mut batches = true;
        if let Some(last) = nodes.last_mut() {
            files = Files::take(last);
            batches = redis::take_batches(last)?;
            is_fenced = last.take_strategy(&["fenced", "plain"], "redlock-")? == "fenced";
            if let Some(retention) = redis::take_retention(last)? {
                options = options.with_fence_outlives(retention);
            }
            if let Some(prefix) = last.take("prefix") {
                options = options.with_prefix(prefix);
            }
        }
        let access = Access::read(files, nodes.iter().any(|node| node.is_tls), batches, limits)?;
        options.connection = access.options();
        for (at, node) in nodes.iter().enumerate() {
            options = options.with_node_secrets(at, access.secrets(node));
        }
        options.node_limit = limits.request;
        let known = "db, and after the last node strategy, prefix, retention, sslrootcert, sslcert, sslkey";
        let nodes = nodes.into_iter().map(|node| redis::server(node, known)).collect::<Result<_, _>>()?;
        Ok(Self { nodes, access, is_fenced, options })
    }

    pub(super) async fn connect(&self) -> Result<Arc<dyn Backend>> {
        let redlock = lock_redlock::Redlock::connect_with(&self.nodes, self.options.clone()).await?;
        Ok(Arc::new(if self.is_fenced { redlock.fenced() } else { redlock }))
    }
}
