//! Runs the conformance suite on a real server. Each strategy's guarantees select the trials: the strategy must keep
//! what it guarantees, and some trials show that it fails where it guarantees nothing.

use lock_naive::{BlindDelete, GetSet, NaiveOptions, SetnxExpire};
use lock_testkit::RedisServer;
use lock_testkit::suite::{self, REQUEST_LIMIT, on_servers};

fn main() {
    let server = RedisServer::start().expect("redis-server starts");
    let fixtures = [
        on_servers("naive-setnx-expire", server.url(), |url| async move {
            SetnxExpire::connect_with(&url, options()).await
        }),
        on_servers("naive-getset", server.url(), |url| async move { GetSet::connect_with(&url, options()).await }),
        on_servers("naive-blind-delete", server.url(), |url| async move {
            BlindDelete::connect_with(&url, options()).await
        }),
    ];
    let conclusion = suite::run_with_variants(fixtures, []);
    // `exit` runs no destructors, so stop the server here.
    drop(server);
    conclusion.exit();
}

fn options() -> NaiveOptions {
    NaiveOptions::new().with_request_limit(REQUEST_LIMIT)
}
