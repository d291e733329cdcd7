//! A connection for one caller, for commands that block it or depend on its state.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::timeout;
use redis::{AsyncConnectionConfig, FromRedisValue, Value};
use tokio::sync::OwnedSemaphorePermit;

use crate::connection::transport::authenticated_socket::AuthenticatedSocket;
use crate::connection::transport::failovers;
use crate::connection::transport::multiplexed::Multiplexed;
use crate::connection::transport::pool::{NamedPool, Pooled};
use crate::connection::transport::shared_socket::SharedSocket;
use crate::error::{Cause, Failure};
use crate::wire::request::{Request, typed, with_timeout};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The test of a constructor, which waits for a slow login.
    Test,
    Grant,
    /// Renewals have their own limit of connections, so that many acquisitions cannot delay a renewal.
    Renewal,
}

pub(crate) enum DedicatedConnection {
    /// A connection that this crate opened, to the same server as the multiplexed one.
    Own(DedicatedSocket),
    /// A connection of the program's pool.
    Pool(Pooled),
}

impl DedicatedConnection {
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

/// A further socket to the server of `shared`, which one caller has to itself.
pub(crate) struct DedicatedSocket {
    multiplexed: Arc<Multiplexed>,
    shared: Arc<SharedSocket>,
    /// `None` for a renewal that could not log in. Its `WAIT` then runs on the shared socket, and delays other
    /// requests.
    socket: Option<AuthenticatedSocket>,
    _permit: OwnedSemaphorePermit,
}

impl DedicatedSocket {
    pub(crate) async fn take(
        multiplexed: &Arc<Multiplexed>,
        purpose: Purpose,
        limit: Duration,
    ) -> Result<Self, Failure> {
        let limit = multiplexed.limit().grown().unwrap_or(limit);
        let Ok(permit) = timeout(limit, multiplexed.permits(purpose).acquire_owned()).await else {
            let message = format!("no dedicated connection became free within {limit:?}");
            return Err(Failure::from(Cause::Pool(message)).at(&multiplexed.server().name()));
        };
        let permit = permit.expect("the semaphore is never closed");
        let (shared, left) = multiplexed.current(limit).await?;
        let idle = shared.idle().pop();
        let socket = match (idle, purpose) {
            (Some(socket), _) => Some(socket),
            (None, Purpose::Test) => Some(log_in(multiplexed, &shared, multiplexed.options().login_timeout()).await?),
            (None, Purpose::Grant) => Some(log_in(multiplexed, &shared, left).await?),
            (None, Purpose::Renewal) => {
                let opened = log_in(multiplexed, &shared, left / 2).await;
                opened.inspect_err(|error| tracing::debug!(?error, "renewing over the shared connection")).ok()
            }
        };
        Ok(Self { multiplexed: Arc::clone(multiplexed), shared, socket, _permit: permit })
    }

    pub(crate) fn server(&self) -> Arc<str> {
        Arc::clone(&self.shared.server)
    }

    pub(crate) async fn send(&mut self, request: Request<'_>, limit: Duration) -> Result<Value, Failure> {
        let growing = self.multiplexed.limit();
        if self.multiplexed.reconnector.is_replaced(&self.shared) {
            return Err(failovers::replaced().before_sending().at(&self.shared.server));
        }
        let Some(socket) = &mut self.socket else {
            // Never a newer socket, because WAIT covers only the writes of its own connection.
            let (mut connection, _in_flight) = self.shared.authenticated.for_request();
            return self
                .multiplexed
                .observe(&self.shared, with_timeout(growing, limit, request.on(&mut connection)))
                .await;
        };
        // `observe` is not used, because this reply says nothing about the health of the shared socket.
        self.multiplexed.check(&self.shared, with_timeout(growing, limit, request.on(&mut socket.connection)).await)
    }

    /// Keeps the connection for the next use if every request has been answered. Otherwise it is closed, together with
    /// the idle ones, which may be dead as well.
    pub(crate) fn end(self, answered: bool) {
        let mut idle = self.shared.idle();
        if answered {
            idle.extend(self.socket);
        } else {
            idle.clear();
        }
    }
}

/// Opens a connection to the server of `shared`. A login that takes longer than `limit` continues for a later caller.
async fn log_in(
    multiplexed: &Multiplexed,
    shared: &Arc<SharedSocket>,
    limit: Duration,
) -> Result<AuthenticatedSocket, Failure> {
    let reconnector = Arc::clone(&multiplexed.reconnector);
    let client = shared.client.clone();
    let mut login = Box::pin(async move {
        reconnector.log_in(&client, AsyncConnectionConfig::new(), reconnector.options.login_timeout()).await
    });
    if let Ok(socket) = timeout(limit, &mut login).await {
        return socket;
    }
    let weak = Arc::downgrade(shared);
    let most = multiplexed.options().pinned_connections;
    shared.slow_logins.finish(Box::pin(async move {
        let socket = login.await?;
        if let Some(shared) = weak.upgrade().filter(|shared| shared.idle().len() < most) {
            shared.idle().push(socket);
        }
        Ok(())
    }));
    Err(Failure::from(Cause::Timeout(limit)).before_sending().at(&shared.server))
}
