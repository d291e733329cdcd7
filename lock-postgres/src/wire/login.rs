//! Opens connections, within a limit of its own.

use std::time::Duration;

use lock_core::backend::timeout;
use sqlx::postgres::{PgConnectOptions, PgConnection};
use sqlx::{ConnectOptions as _, PgPool};
use tokio::time::sleep;

use crate::error::Failure;

/// The address of the server, and how to log in.
#[derive(Clone)]
pub(crate) enum Server {
    At(Box<PgConnectOptions>),
    /// The server of this pool. Its options may change, because some passwords expire after minutes.
    Of(PgPool),
}

impl Server {
    /// For the next connection.
    pub(crate) fn options(&self) -> PgConnectOptions {
        match self {
            Self::At(options) => PgConnectOptions::clone(options),
            Self::Of(pool) => pool.connect_options().as_ref().clone(),
        }
    }
}

/// How long a request and a login may take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) request: Duration,
    pub(crate) connect: Duration,
}

/// Connects and logs in.
///
/// A login that takes long may be slow, as on a database that wakes up, or its packets may be lost for good. So the
/// first one has all of the connect limit, and beside it a further one is tried in each request limit.
pub(crate) async fn log_in(options: PgConnectOptions, limits: Limits) -> Result<PgConnection, Failure> {
    let options = options.disable_statement_logging();
    let further = async {
        let mut turn = Box::pin(sleep(limits.request));
        loop {
            turn.await;
            turn = Box::pin(sleep(limits.request));
            if let Ok(Ok(connection)) = timeout(limits.request, options.connect()).await {
                return connection;
            }
        }
    };
    tokio::select! {
        biased;
        first = timeout(limits.connect, options.connect()) => {
            first.map_err(|_elapsed| Failure::SlowLogin(limits.connect))?.map_err(Failure::Connect)
        }
        connection = further => Ok(connection),
    }
}
