use std::io;

use lock_stores::adapter::Running;
use lock_testkit::PostgresServer;

use crate::contender::Contender;
use crate::contender::setup::Setup;
use crate::failure::Failure;
use crate::scenario::case::Case;

/// A `PostgreSQL` server with a replica.
pub(super) struct Pair {
    pub(super) primary: PostgresServer,
    pub(super) replica: PostgresServer,
}

impl Pair {
    /// Starts both. The replica is asynchronous.
    pub(super) fn start() -> io::Result<Self> {
        let primary = PostgresServer::start()?;
        let replica = PostgresServer::builder().replica_of(&primary).start()?;
        Ok(Self { primary, replica })
    }

    /// As [`start`](Pair::start), but every commit waits for the replica.
    pub(super) fn start_synchronous() -> io::Result<Self> {
        let primary = PostgresServer::start()?;
        let replica = PostgresServer::builder().replica_of(&primary).synchronous().start()?;
        Ok(Self { primary, replica })
    }

    /// A client of the primary. The replica has everything that the client has created.
    pub(super) async fn client(&self, case: &Case<'_>, name: &str) -> Result<Contender, Failure> {
        self.client_with(case, name, Setup::lenient()).await
    }

    pub(super) async fn client_with(&self, case: &Case<'_>, name: &str, setup: Setup) -> Result<Contender, Failure> {
        let client = case.contender_at(name, &self.primary.deployment(), setup).await?;
        let position = self.primary.query("SELECT pg_current_wal_lsn()")?.concat().into_iter().flatten();
        let has = format!("SELECT WHERE pg_last_wal_replay_lsn() >= '{}'", position.collect::<String>());
        case.until("the replica had followed", || Ok(!self.replica.query(&has)?.is_empty())).await?;
        Ok(client)
    }
}
