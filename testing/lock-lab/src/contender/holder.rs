//! A process that holds locks until it is killed, for measurements of what follows.

use std::path::Path;
use std::sync::Arc;

use lock_core::Lease;
use lock_testkit::history::History;

use super::client::RemoteClient;
use super::link::Link;
use super::protocol::Limits;
use super::setup::{Role, Setup};
use crate::failure::Failure;
use crate::strategy::Strategy;
use crate::strategy::endpoint::Endpoint;

/// A process that holds locks until it is killed. Dropping it kills the process.
pub struct Holder(Arc<Link>);

impl Holder {
    /// Starts the process. `program` is an executable that runs [`process::run`](super::process::run) if its first
    /// argument is `__contender`.
    ///
    /// # Errors
    ///
    /// If the process cannot be started.
    pub fn start(program: &Path) -> Result<Self, Failure> {
        Ok(Self(Arc::new(Link::start(program, None, Setup::lenient(), &History::new(), "holder")?)))
    }

    /// Connects a new client in the process, and acquires a lock. The process keeps it until it is killed.
    ///
    /// # Errors
    ///
    /// If the client cannot connect or does not get the lock.
    pub async fn hold(&self, strategy: &Strategy, at: &Endpoint, key: &str, lease: Lease) -> Result<(), Failure> {
        let lenient = Setup::lenient().limits;
        let limits = Limits { session: at.session.unwrap_or(lenient.session), ..lenient };
        let role = Role { name: strategy.name(), strategy: *strategy, key };
        let client = RemoteClient::connect(&self.0, role, at.urls.clone(), limits).await?;
        client.acquire(lease).await.map(drop)
    }

    /// Kills the process (SIGKILL). It has ended when this returns.
    ///
    /// # Errors
    ///
    /// If the process cannot be killed.
    pub fn kill(&self) -> Result<(), Failure> {
        self.0.kill()
    }
}

impl std::fmt::Debug for Holder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Holder").finish_non_exhaustive()
    }
}
