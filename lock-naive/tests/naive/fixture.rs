//! Clients for the tests.

use std::sync::Arc;

use lock_core::backend::Backend;
use lock_naive::{BlindDelete, GetSet, NaiveOptions, SetnxExpire};
use lock_testkit::support::TEST_LIMIT;
use redis::aio::{ConnectionManager, ConnectionManagerConfig};

/// One client of each strategy.
pub(crate) async fn strategies(url: &str) -> Vec<Arc<dyn Backend>> {
    vec![
        Arc::new(SetnxExpire::connect_with(url, long_timeout()).await.expect("the server runs")),
        Arc::new(GetSet::connect_with(url, long_timeout()).await.expect("the server runs")),
        Arc::new(BlindDelete::connect_with(url, long_timeout()).await.expect("the server runs")),
    ]
}

/// The default options, except for the request timeout, which a busy machine exceeds.
pub(crate) fn long_timeout() -> NaiveOptions {
    NaiveOptions::new().with_request_limit(TEST_LIMIT)
}

/// A manager without the short timeouts of the redis crate.
pub(crate) async fn manager(url: &str) -> ConnectionManager {
    let config = ConnectionManagerConfig::new().set_connection_timeout(None).set_response_timeout(None);
    let client = redis::Client::open(url).expect("the URL is valid");
    client.get_connection_manager_with_config(config).await.expect("the server runs")
}
