//! PostgreSQL, directly and behind PgBouncer.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use lock_core::backend::{Backend, async_trait};
use lock_core::{LockGuard, Result};
use lock_stores::client;
use lock_testkit::sweep::{Protocol, Target, Transactions};
use lock_testkit::{PgBouncer, PostgresServer};

use super::support::{Start, endpoint};
use crate::failure::Failure;
use crate::strategy::Strategy;
use crate::strategy::kind::{Kind, Store};

pub(super) const WAYS: &[(&str, Start)] =
    &[("direct", |strategy| Postgres::start(strategy, false)), ("pooler", |strategy| Postgres::start(strategy, true))];

struct Postgres {
    strategy: Strategy,
    pooler: Option<PgBouncer>,
    server: PostgresServer,
    is_migrated: AtomicBool,
}

impl Postgres {
    fn start(strategy: Strategy, has_pooler: bool) -> Result<Arc<dyn Target>, Failure> {
        // A shutdown waits for the logins that a proxy holds.
        let server = PostgresServer::builder().config("authentication_timeout", "2");
        let server = server.config("max_connections", "600").start()?;
        server.query("CREATE TABLE writes (key text)")?;
        // Many runs share it, so only its sizes differ from the defaults.
        let pooler = PgBouncer::builder(&server).default_settings().pool_size(50).config("max_client_conn", "1000");
        let pooler = has_pooler.then(|| pooler.start()).transpose()?;
        Ok(Arc::new(Self { strategy, pooler, server, is_migrated: AtomicBool::new(false) }))
    }
}

#[async_trait]
impl Target for Postgres {
    fn protocol(&self) -> Protocol {
        Protocol::Postgres
    }

    fn servers(&self) -> Vec<SocketAddr> {
        vec![self.pooler.as_ref().map_or_else(|| self.server.addr(), PgBouncer::addr)]
    }

    async fn connect(&self, at: Vec<SocketAddr>, request_limit: Duration) -> Result<Arc<dyn Backend>> {
        let mut endpoint = endpoint(&at, request_limit, |addr| self.server.url_at(addr));
        endpoint.pooler = self.pooler.is_some();
        endpoint.is_migrated = self.is_migrated.swap(true, Ordering::Relaxed);
        self.strategy.backend(&endpoint).await
    }

    fn events(&self) -> &[&str] {
        &["restart"]
    }

    fn cause(&self, _: &str, _: &mut dyn FnMut()) -> io::Result<()> {
        match &self.pooler {
            Some(pooler) => pooler.restart(),
            None => self.server.shut_down().and_then(|()| self.server.restart()),
        }
    }

    fn transactions(&self) -> Option<&dyn Transactions> {
        (self.strategy.kind() == Kind::PostgresLease).then_some(self)
    }
}

#[async_trait]
impl Transactions for Postgres {
    async fn write(&self, at: Vec<SocketAddr>, guard: &LockGuard, pause: BoxFuture<'_, ()>) -> io::Result<()> {
        let database = client(Store::Postgres).map_err(io::Error::other)?.database().map_err(io::Error::other)?;
        let insert = format!("INSERT INTO writes VALUES ('{}')", guard.key().as_str());
        database.write_then_fence(&self.server.url_at(at[0]), &insert, guard, pause).await.map_err(io::Error::other)
    }

    fn is_written(&self, key: &str) -> io::Result<bool> {
        Ok(!self.server.query(&format!("SELECT key FROM writes WHERE key = '{key}'"))?.is_empty())
    }
}
