//! Redis counts the waiters of a lock by the subscribers of its channel, and all databases of a server share their
//! channels. This leaves out the subscribers of other databases, as far as the server can tell them apart.

use lock_any::store::Kind;
use lock_any::store::redis::{Redis, Server};
use lock_core::backend::Backend;
use lock_redis::Connection;
use lock_redis::redis::Client;

use super::lock_state::LockState;
use crate::holder::is_group;

/// A server with several databases. It connects when a lock first seems to have waiters.
pub(super) struct Databases {
    store: Redis,
    /// The field of `CLIENT LIST` for the database of the locks.
    own: String,
    connection: Option<Connection>,
}

/// How many connections have subscribed to any channel, in this database and in the others.
struct Subscribers {
    here: u64,
    elsewhere: u64,
}

impl Subscribers {
    /// What must be assumed if the server does not list its connections.
    const ANY_NUMBER: Self = Self { here: u64::MAX, elsewhere: u64::MAX };
}

impl Databases {
    /// Returns `None` if the counts are exact: a cluster has one database, and a fair lock counts its queue.
    pub(super) fn of(kind: &Kind, backend: &dyn Backend) -> Option<Self> {
        let Kind::Redis(store @ Redis { server: Server::At(url) | Server::Under { master: url, .. }, .. }) = kind
        else {
            return None;
        };
        let own = format!("db={}", Client::open(url.as_str()).ok()?.get_connection_info().redis_settings().db());
        (!backend.guarantees().fair).then(|| Self { store: store.clone(), own, connection: None })
    }

    pub(super) async fn narrow(&mut self, locks: &mut [LockState]) {
        if locks.iter().all(|lock| lock.found.waiters.unwrap_or(0) == 0) {
            return;
        }
        let counts = self.count_subscribers().await;
        let counts = counts.inspect_err(|error| tracing::debug!(%error, "the subscribers cannot be listed"));
        let Subscribers { here, elsewhere } = counts.unwrap_or(Subscribers::ANY_NUMBER);
        for lock in locks.iter_mut().filter(|_| elsewhere > 0) {
            let Some(all) = lock.found.waiters else { continue };
            // The waiters behind a group may be counted by their queue, and several can share a connection.
            let most = if is_group(&lock.found) { all } else { all.min(here) };
            lock.found.waiters = Some(most);
            lock.waiters_at_least = Some(all.saturating_sub(elsewhere)).filter(|least| *least < most);
        }
    }

    async fn count_subscribers(&mut self) -> lock_core::Result<Subscribers> {
        let connection = match &self.connection {
            Some(connection) => connection,
            None => self.connection.insert(self.store.connection().await?),
        };
        let list = lock_redis::cli::list_subscribers(connection).await?;
        let has = |client: &str, field: &str| client.split(' ').any(|other| other == field);
        // Each sentinel subscribes to a channel of its own.
        let clients = list.lines().filter(|client| !has(client, "sub=0") && !client.contains(" name=sentinel-"));
        let here = clients.clone().filter(|client| has(client, &self.own)).count();
        Ok(Subscribers { here: here as u64, elsewhere: (clients.count() - here) as u64 })
    }
}
