//! A dedicated connection, for commands that block it or depend on its state.

use std::sync::Arc;
use std::time::Duration;

use redis::FromRedisValue;

use crate::connection::transport::dedicated::Dedicated;
use crate::connection::transport::pool::{NamedPool, Pooled};
use crate::error::Failure;
use crate::wire::request::{Request, typed};

pub(crate) enum Pinned {
    /// A connection that this crate opened, to the same server as the multiplexed one.
    Own(Dedicated),
    /// A connection of the program's pool.
    Pool(Pooled),
}

impl Pinned {
    pub(crate) async fn from_pool(pool: &NamedPool, limit: Duration) -> Result<Self, Failure> {
        pool.take(limit).await.map(Self::Pool)
    }

    pub(crate) async fn send<T: FromRedisValue>(
        &mut self,
        request: Request<'_>,
        limit: Duration,
    ) -> Result<T, Failure> {
        typed(match self {
            Self::Own(own) => own.send(request, limit).await,
            Self::Pool(pooled) => pooled.send(request, limit).await,
        })
    }

    /// The name of the server in errors.
    pub(crate) fn server(&self) -> Arc<str> {
        match self {
            Self::Own(own) => own.server(),
            Self::Pool(pooled) => pooled.server(),
        }
    }

    /// Keeps the connection for the next use if every request has been answered. Otherwise it is closed, because a
    /// reply may still arrive.
    pub(crate) fn end(self, answered: bool) {
        match self {
            Self::Own(own) => own.end(answered),
            Self::Pool(pooled) => pooled.end(answered),
        }
    }
}
