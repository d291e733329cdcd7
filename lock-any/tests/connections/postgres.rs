use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use lock_core::Result;
use lock_core::backend::{Backend, async_trait};
use lock_postgres::{Lease, LeaseOptions};
use lock_testkit::PostgresServer;
use lock_testkit::fault::Proxy;
use lock_testkit::support::TEST_LIMIT;
use sqlx::PgPool;

use crate::client::{Client, Store, Timeouts, Way, runtime};

/// A pool has another client library than a URL.
pub(crate) const WAYS: &[Way] =
    &[Way { name: "postgres::url", store: &Postgres::Url }, Way { name: "postgres::pool", store: &Postgres::Pool }];

static SERVER: LazyLock<PostgresServer> = LazyLock::new(|| {
    let server = PostgresServer::builder().password("admin").config("max_connections", "500").start().unwrap();
    runtime().block_on(async {
        let options = LeaseOptions::new().with_request_limit(TEST_LIMIT);
        Lease::connect_with(&server.url(), options).await.unwrap().migrate().await.unwrap();
    });
    server
});

enum Postgres {
    Url,
    Pool,
}

#[async_trait]
impl Store for Postgres {
    fn servers(&self) -> Vec<SocketAddr> {
        vec![SERVER.addr()]
    }

    fn proxy(&self, server: SocketAddr) -> io::Result<Proxy> {
        Proxy::start_postgres(server)
    }

    async fn set_password(&self, user: &str, password: &str) {
        if SERVER.query(&format!("ALTER ROLE {user} PASSWORD '{password}'")).is_err() {
            SERVER.query(&format!("CREATE ROLE {user} LOGIN SUPERUSER PASSWORD '{password}'")).unwrap();
        }
    }

    async fn connect(&self, client: &Client, timeouts: Timeouts) -> Result<Arc<dyn Backend>> {
        let url = format!("postgres://{}@{}/hasp", client.user, client.proxies[0].addr());
        let options = LeaseOptions::new().with_connect_limit(timeouts.connect).with_secrets(client.secrets());
        let options = timeouts.limited(options, LeaseOptions::with_request_limit);
        Ok(Arc::new(match self {
            Self::Url => Lease::connect_with(&url, options).await?,
            Self::Pool => Lease::from_pool(&PgPool::connect_lazy(&url).unwrap(), options).await?,
        }))
    }

    /// All requests go to the one primary, so "the server" is clear.
    fn names_server_of_request(&self) -> bool {
        false
    }
}
