//! Runs the conformance suite on a real server, directly and through PgBouncer.

use lock_core::Result;
use lock_postgres::{Advisory, Lease, LeaseOptions, lab};
use lock_testkit::suite::{self, REQUEST_LIMIT, on_servers};
use lock_testkit::{PgBouncer, PostgresServer};

fn main() {
    let server = PostgresServer::builder().config("max_connections", "500").start().expect("postgres starts");
    let pooler = PgBouncer::builder(&server).default_settings().config("max_client_conn", "500");
    let pooler = pooler.start().expect("pgbouncer starts");
    let functions = LeaseOptions::new().with_prefix("functions").with_pooler(true);
    let fixtures = [
        on_servers("postgres-lease", server.url(), |url| migrated(url, LeaseOptions::new())),
        on_servers("postgres-lease, by functions", pooler.url(), move |url| migrated(url, functions.clone())),
        on_servers("postgres-advisory", server.url(), |url| async move {
            Ok(lab::with_request_limit(Advisory::connect(&url).await?, REQUEST_LIMIT))
        }),
    ];
    // A pool has the other client library.
    let variants = [
        on_servers("postgres-lease, from a pool", server.url(), |url| of_pool(url, false)),
        on_servers("postgres-lease, from a pool, by functions", pooler.url(), |url| of_pool(url, true)),
    ];
    let conclusion = suite::run_with_variants(fixtures, variants);
    drop((pooler, server)); // `exit` runs no destructors
    conclusion.exit();
}

async fn migrated(url: String, options: LeaseOptions) -> Result<Lease> {
    let lease = Lease::connect_with(&url, options.with_request_limit(REQUEST_LIMIT)).await?;
    lease.migrate().await?;
    Ok(lease)
}

async fn of_pool(url: String, has_pooler: bool) -> Result<Lease> {
    let options = LeaseOptions::new().with_prefix(format!("pool_{has_pooler}")).with_pooler(has_pooler);
    let pool = sqlx::PgPool::connect_lazy(&url).expect("the URL is valid");
    let lease = Lease::from_pool(&pool, options.with_request_limit(REQUEST_LIMIT)).await?;
    lease.migrate().await?;
    Ok(lease)
}
