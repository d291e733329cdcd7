//! A connection for one caller, for commands that block it or depend on its state.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::timeout;
use redis::{AsyncConnectionConfig, Value};
use tokio::sync::OwnedSemaphorePermit;

use crate::connection::transport::failovers;
use crate::connection::transport::link::Link;
use crate::connection::transport::multiplexed::Multiplexed;
use crate::connection::transport::session::Session;
use crate::error::{Cause, Failure};
use crate::wire::request::{Request, bounded};

/// The purpose of a dedicated connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The test of a constructor, which waits for a slow login.
    Test,
    Grant,
    /// Renewals have their own limit of connections, so that many acquisitions cannot delay a renewal.
    Renewal,
}

pub(crate) struct Dedicated {
    multiplexed: Arc<Multiplexed>,
    link: Arc<Link>,
    /// `None` for a renewal that could not log in. Its `WAIT` then runs on the shared socket, and delays other
    /// requests.
    session: Option<Session>,
    _permit: OwnedSemaphorePermit,
}

impl Dedicated {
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
        let (link, left) = multiplexed.current(limit).await?;
        let idle = link.idle().pop();
        let session = match (idle, purpose) {
            (Some(session), _) => Some(session),
            (None, Purpose::Test) => Some(log_in(multiplexed, &link, multiplexed.options().login_limit()).await?),
            (None, Purpose::Grant) => Some(log_in(multiplexed, &link, left).await?),
            (None, Purpose::Renewal) => {
                let opened = log_in(multiplexed, &link, left / 2).await;
                opened.inspect_err(|error| tracing::debug!(?error, "renewing over the shared connection")).ok()
            }
        };
        Ok(Self { multiplexed: Arc::clone(multiplexed), link, session, _permit: permit })
    }

    pub(crate) fn server(&self) -> Arc<str> {
        Arc::clone(&self.link.server)
    }

    pub(crate) async fn send(&mut self, request: Request<'_>, limit: Duration) -> Result<Value, Failure> {
        let growing = self.multiplexed.limit();
        if self.multiplexed.connector.has_left(&self.link) {
            return Err(failovers::replaced().before_sending().at(&self.link.server));
        }
        let Some(session) = &mut self.session else {
            // Never a newer socket, because WAIT covers only the writes of its own connection.
            let (mut connection, _in_flight) = self.link.session.for_request();
            return self.multiplexed.observe(&self.link, bounded(growing, limit, request.on(&mut connection))).await;
        };
        // `observe` is not used, because this reply says nothing about the health of the shared socket.
        self.multiplexed.check(&self.link, bounded(growing, limit, request.on(&mut session.connection)).await)
    }

    /// Keeps the connection for the next use if every request has been answered. Otherwise it is closed, together with
    /// the idle ones, which may be dead as well.
    pub(crate) fn end(self, answered: bool) {
        let mut idle = self.link.idle();
        if answered {
            idle.extend(self.session);
        } else {
            idle.clear();
        }
    }
}

/// Opens a connection to the server of `link`. A login that takes longer than `limit` continues for a later caller.
async fn log_in(multiplexed: &Multiplexed, link: &Arc<Link>, limit: Duration) -> Result<Session, Failure> {
    let (connector, client) = (Arc::clone(&multiplexed.connector), link.client.clone());
    let mut login = Box::pin(async move {
        connector.log_in(&client, AsyncConnectionConfig::new(), connector.options.login_limit()).await
    });
    if let Ok(session) = timeout(limit, &mut login).await {
        return session;
    }
    let (owner, most) = (Arc::downgrade(link), multiplexed.options().pinned_connections);
    link.dedicating.finish(Box::pin(async move {
        let session = login.await?;
        if let Some(link) = owner.upgrade().filter(|link| link.idle().len() < most) {
            link.idle().push(session);
        }
        Ok(())
    }));
    Err(Failure::from(Cause::Limit(limit)).before_sending().at(&link.server))
}
