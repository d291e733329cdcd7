//! Runs the conformance suite on real servers: a cluster with one member, a cluster with three, and a client that the
//! program provides.

use etcd_client::{Client, ConnectOptions};
use lock_core::Result;
use lock_etcd::{Etcd, EtcdOptions};
use lock_testkit::EtcdCluster;
use lock_testkit::suite::{self, REQUEST_LIMIT, on_servers};

fn main() {
    let one = EtcdCluster::builder().quick().start().expect("etcd starts");
    // With the short timing, a busy machine causes elections.
    let three = EtcdCluster::builder().quick().members(3).default_timing().start().expect("etcd starts three times");
    let conclusion = suite::run_with_variants(
        [on_servers("etcd, one member", one.urls(), connect)],
        [
            on_servers("etcd, three members", three.urls(), connect),
            on_servers("etcd, a client of the program's", one.urls(), over_client),
        ],
    );
    // `exit` runs no destructors, so stop the members here.
    drop((one, three));
    conclusion.exit();
}

fn options() -> EtcdOptions {
    EtcdOptions::new().with_request_limit(REQUEST_LIMIT)
}

async fn connect(urls: Vec<String>) -> Result<Etcd> {
    Etcd::connect_with(urls, options()).await
}

async fn over_client(urls: Vec<String>) -> Result<Etcd> {
    let with_leader = ConnectOptions::new().with_require_leader(true);
    let client = Client::connect(urls, Some(with_leader)).await.expect("connecting does no I/O");
    Etcd::from_client(client, options()).await
}
