//! Runs the conformance suite on real servers: a cluster with one member, a cluster with three, and a client that the
//! program provides.

use std::time::Duration;

use etcd_client::{Client, ConnectOptions};
use lock_core::Result;
use lock_etcd::{Etcd, EtcdOptions};
use lock_testkit::EtcdCluster;
use lock_testkit::suite::{self, on_servers};

fn main() {
    let one = EtcdCluster::start().expect("etcd starts");
    let three = EtcdCluster::builder().members(3).start().expect("etcd starts three times");
    let conclusion = suite::run([
        on_servers("etcd, one member", one.urls(), Etcd::connect),
        on_servers("etcd, three members", three.urls(), patient),
        on_servers("etcd, a client of the program's", one.urls(), over_client),
    ]);
    // `exit` runs no destructors, so stop the members here.
    drop((one, three));
    conclusion.exit();
}

/// A trial ends at its first error, and three members on a busy machine can need more than the default second.
async fn patient(urls: Vec<String>) -> Result<Etcd> {
    Etcd::connect_with(urls, EtcdOptions::new().with_request_limit(Duration::from_secs(5))).await
}

async fn over_client(urls: Vec<String>) -> Result<Etcd> {
    let options = ConnectOptions::new().with_require_leader(true);
    let client = Client::connect(urls, Some(options)).await.expect("connecting does no I/O");
    Etcd::from_client(client, EtcdOptions::new()).await
}
