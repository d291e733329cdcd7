//! Runs the conformance suite on real servers: one server and three, with each naming.

use std::time::Duration;

use lock_core::Result;
use lock_testkit::ZooKeeperEnsemble;
use lock_testkit::suite::{self, REQUEST_LIMIT, on_servers};
use lock_zookeeper::{Naming, ZooKeeper, ZooKeeperOptions};
use zookeeper_client::Client;

fn main() {
    let [one, three] = [1, 3].map(|members| {
        ZooKeeperEnsemble::builder(members).tick(Duration::from_millis(500)).start().expect("ZooKeeper starts")
    });
    let conclusion = suite::run_with_variants(
        [on_servers("zookeeper on one server", one.hosts(), |hosts| named(hosts, Naming::Curator))],
        [
            on_servers("zookeeper on three servers", three.hosts(), |hosts| named(hosts, Naming::Curator)),
            on_servers("zookeeper on three servers named as kazoo", three.hosts(), |hosts| named(hosts, Naming::Kazoo)),
        ],
    );
    // `exit` runs no destructors, so stop the servers here.
    drop((one, three));
    conclusion.exit();
}

async fn named(hosts: String, naming: Naming) -> Result<ZooKeeper> {
    // Long enough for a busy machine to keep the session alive.
    let connector = Client::connector().with_session_timeout(Duration::from_secs(10));
    let options = ZooKeeperOptions::new().with_prefix(format!("/{naming:?}")).with_naming(naming);
    ZooKeeper::connect_with(&hosts, options.with_connector(connector).with_request_limit(REQUEST_LIMIT)).await
}
