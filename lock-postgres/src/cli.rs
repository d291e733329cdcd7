//! What `lock-any` and `hasp` need to read an address and to connect as the locks do. It may change in any release.

use std::fmt;
use std::sync::Arc;

use lock_core::backend::RequestLimit;
use lock_core::tables::Presence;

pub use crate::address::parameters::{has_keywords, keywords};
pub use crate::address::unsupported::{parameter_names, remedy_if_unsupported};
use crate::error::{NAME, explain, explain_connect};
use crate::wire::client::Client;
pub use crate::wire::client::row::{Column, Row};
use crate::wire::login::Profile;
use crate::wire::server::{Server, Source};
use crate::{Lease, LeaseOptions};

/// The names of the tables and functions that [`Lease::migrate`] would create or replace, if the owner ran it.
pub async fn outdated(lease: &Lease) -> lock_core::Result<Vec<String>> {
    lease.outdated().await.map_err(|failure| explain(failure, crate::lease::NAME, "migrate"))
}

/// What this client knows of its tables. A client that replaces another one takes over its value.
pub const fn presence_of(lease: &mut Lease) -> &mut Arc<Presence> {
    &mut lease.table.presence
}

/// Makes `Backend::close` end the idle connections cleanly, because PgBouncer and servers with TLS log an error for a
/// dropped one. By default they stay open, because other locks may share the backend and need them for their renewals.
pub const fn log_out_at_close(lease: &mut Lease) {
    lease.logs_out = true;
}

/// A connection for the queries of `hasp doctor`.
pub struct Session(Client);

impl Session {
    /// Connects with the timeouts and secrets of `options`.
    pub async fn connect(url: &str, options: &LeaseOptions) -> lock_core::Result<Self> {
        let may_grow = false;
        let server = Server::new(
            Source::parse(url, NAME)?,
            options.secrets.clone(),
            RequestLimit::new(options.request_limit, may_grow),
        );
        let timeouts = server.timeouts(options.request_limit, options.connect_limit);
        let connected = server.log_in(&Profile::default(), timeouts).await;
        connected.map(Self).map_err(|failure| explain_connect(failure, NAME, &server))
    }

    /// Runs SQL text that returns one row.
    pub async fn fetch_one(&mut self, sql: &str) -> sqlx::Result<Row> {
        self.0.text(sql).await?.pop().ok_or(sqlx::Error::RowNotFound)
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}
