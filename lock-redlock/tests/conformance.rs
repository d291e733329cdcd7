//! Runs the conformance suite on three, four and five real nodes, without and with fencing tokens.

use lock_core::Result;
use lock_redis::ConnectionOptions;
use lock_redlock::{Redlock, RedlockOptions};
use lock_testkit::RedisNodes;
use lock_testkit::suite::{self, REQUEST_LIMIT, on_servers};

fn main() {
    let [three, four, five] = [3, 4, 5].map(|count| RedisNodes::start(count).expect("redis-server starts"));
    let conclusion = suite::run_with_variants(
        [
            on_servers("redlock on 3 nodes", three.urls(), redlock),
            on_servers("fenced redlock on 3 nodes", three.urls(), fenced),
        ],
        [
            on_servers("redlock on 4 nodes", four.urls(), redlock),
            on_servers("redlock on 5 nodes", five.urls(), redlock),
            on_servers("fenced redlock on 5 nodes", five.urls(), fenced),
        ],
    );
    // `exit` runs no destructors, so stop the servers here.
    drop((three, four, five));
    conclusion.exit();
}

async fn redlock(urls: Vec<String>) -> Result<Redlock> {
    let connection =
        ConnectionOptions::new().with_accepted(lock_redis::Risk::DataLoss).with_request_limit(REQUEST_LIMIT);
    let options = RedlockOptions::new().with_node_limit(REQUEST_LIMIT).with_connection(connection);
    Redlock::connect_with(urls, options).await
}

async fn fenced(urls: Vec<String>) -> Result<Redlock> {
    redlock(urls).await.map(Redlock::fenced)
}
