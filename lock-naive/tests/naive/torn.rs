//! A connection that ends inside a reply is an outage.

use std::time::Duration;

use lock_core::ErrorKind;
use lock_core::backend::Backend;
use lock_naive::BlindDelete;
use lock_testkit::RedisServer;
use lock_testkit::support::fixed_claim;

use crate::fixture::long_timeout;
use crate::relay::{Relay, after_outages};

async fn answers(backend: &BlindDelete) -> bool {
    backend.try_acquire(&fixed_claim("a", Duration::from_secs(60))).await.is_ok()
}

#[tokio::test]
async fn a_connection_that_ends_at_any_byte_is_an_outage_for_one_request() {
    let (server, relay) = (RedisServer::start().unwrap(), Relay::default());
    let (url, claim) = (server.url_at(relay.to(server.addr()).await), fixed_claim("a", Duration::from_secs(600)));
    let play = async |_| {
        let backend = after_outages(async || BlindDelete::connect_with(&url, long_timeout()).await).await;
        if let Err(error) = backend.try_acquire(&claim).await {
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
            assert!(answers(&backend).await);
        }
    };
    relay.cut_at_each(1, play).await;
}
