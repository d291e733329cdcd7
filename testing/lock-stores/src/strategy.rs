//! A strategy: its names, and how to connect it.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use lock_core::backend::Backend;
use lock_core::{Locks, Options, Result};

use crate::driver::Driver;
use crate::endpoint::Endpoint;
use crate::kind::Kind;

/// A lock algorithm on a store, with its options.
#[derive(Clone, Copy)]
pub struct Strategy {
    name: &'static str,
    peer: &'static str,
    summary: &'static str,
    kind: Kind,
    connect: Option<Connect>,
    driver: Option<&'static Driver>,
}

/// Connects a new client's backend.
pub type Connect = for<'a> fn(&'a Endpoint) -> BoxFuture<'a, Result<Arc<dyn Backend>>>;

impl Strategy {
    /// Creates a strategy that connects as the one of this kind in [`ours`](crate::ours).
    #[must_use]
    pub const fn new(name: &'static str, peer: &'static str, summary: &'static str, kind: Kind) -> Self {
        Self { name, peer, summary, kind, connect: None, driver: None }
    }

    /// The lock of a driver. It has no backend. The driver is kept until the process ends, as the other strategies are.
    #[must_use]
    pub fn of_driver(driver: Driver) -> Self {
        let driver: &Driver = Box::leak(Box::new(driver));
        let Driver { name, summary, store, .. } = driver;
        Self { driver: Some(driver), ..Self::new(name, name, summary, Kind::Driver(*store)) }
    }

    /// Its driver, if the lock is in another program.
    #[must_use]
    pub const fn driver(&self) -> Option<&'static Driver> {
        self.driver
    }

    /// The same strategy with another backend.
    #[must_use]
    pub const fn with_connect(self, connect: Connect) -> Self {
        Self { connect: Some(connect), ..self }
    }

    /// Its name, which is also the name of its backend.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Its name in benchmark results, which may also contain the locks of other libraries.
    #[must_use]
    pub const fn peer(&self) -> &'static str {
        self.peer
    }

    /// What it does, in half a line.
    #[must_use]
    pub const fn summary(&self) -> &'static str {
        self.summary
    }

    /// Its algorithm. A mutant has the kind of the strategy that it imitates.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        self.kind
    }

    /// The backend of a new client, with connections of its own.
    ///
    /// # Errors
    ///
    /// As the backend's constructor.
    ///
    /// # Cancel safety
    ///
    /// As the backend's constructor.
    pub async fn backend(&self, endpoint: &Endpoint) -> Result<Arc<dyn Backend>> {
        self.connect.map_or_else(|| crate::ours::of(self.kind, endpoint), |connect| connect(endpoint)).await
    }

    /// Locks of a new client, with connections of its own.
    ///
    /// # Errors
    ///
    /// As the backend's constructor.
    ///
    /// # Cancel safety
    ///
    /// As the backend's constructor.
    pub async fn connect(&self, endpoint: &Endpoint) -> Result<Locks> {
        Ok(Locks::with_options(self.backend(endpoint).await?, Options::new()))
    }
}

impl fmt::Debug for Strategy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Strategy").field("name", &self.name).finish_non_exhaustive()
    }
}
