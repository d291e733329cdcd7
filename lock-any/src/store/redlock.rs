//! Locks that a majority of independent Redis servers keeps.

use std::sync::Arc;

use lock_core::Result;
use lock_core::backend::Backend;
use lock_redlock::RedlockOptions;

use crate::store::Limits;
use crate::store::redis::{self, Access};
use crate::store::tls::Files;
use crate::store::url::{Scheme, Url};

/// The nodes of a Redlock. Its parameters are in the URL of the last node, except for the database and the login.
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
        let accepted = nodes.iter_mut().map(redis::take_accepted).collect::<Result<Vec<_>, _>>()?.concat();
        let access = Access::read(files, nodes.iter().any(|node| node.is_tls), batches, accepted, limits)?;
        options.connection = access.options();
        for (at, node) in nodes.iter().enumerate() {
            options = options.with_node_secrets(at, access.secrets(node));
        }
        options.node_limit = limits.request;
        let known =
            "db, and after the last node strategy, prefix, retention, batches, accept, sslrootcert, sslcert, sslkey";
        let servers = nodes.iter().map(|node| redis::server(node.clone(), known)).collect::<Result<_, _>>()?;
        warn_of_parameters_for_one_node(&nodes);
        Ok(Self { nodes: servers, access, is_fenced, options })
    }

    pub(super) async fn connect(&self) -> Result<Arc<dyn Backend>> {
        let redlock = lock_redlock::Redlock::connect_with(&self.nodes, self.options.clone()).await?;
        Ok(Arc::new(if self.is_fenced { redlock.fenced() } else { redlock }))
    }
}

/// Warns of a parameter that seems to be for all nodes, like the others at the end, but applies only to the last one.
/// Released clients read it that way, and another reading would select other locks.
fn warn_of_parameters_for_one_node(nodes: &[Url]) {
    let Some(last) = nodes.last() else { return };
    let names_database = |node: &Url| node.has("db") || (node.scheme == Scheme::Redis && node.has_path());
    let has_other_database = last.clone().take("db").is_some_and(|number| number.parse() != Ok(0_u32));
    if has_other_database && !nodes.iter().all(names_database) {
        // Clients with the same `db` on every node would have a majority of their own, so that is not the advice.
        tracing::warn!(
            "`db` applies only to the last node of the Redlock, and a node without a database uses 0; add ?db=0 to \
             each such node, which keeps the same locks (any other number can give a lock two holders, unless all \
             clients stop first and their leases expire)"
        );
    }
    let names_user = |node: &Url| node.has_user_parameter || !node.user.is_empty();
    let names_password = |node: &Url| node.has_password_parameter || !node.password.is_empty();
    if last.has_user_parameter && !last.user.is_empty() && !nodes.iter().all(names_user) {
        warn_of_login("user", "user");
    }
    if last.has_password_parameter && !last.password.is_empty() && !nodes.iter().all(names_password) {
        warn_of_login("password", "pass");
    }
}

fn warn_of_login(part: &str, parameter: &str) {
    tracing::warn!(
        "the {part} in the parameters applies only to the last node of the Redlock; give each node its own parameter \
         `{parameter}`, with an empty value if it needs none"
    );
}
