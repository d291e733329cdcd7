//! Runs the conformance suite on a real API server, over TLS.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Backend, Guarantees, async_trait};
use lock_kubernetes::{Kubernetes, KubernetesOptions};
use lock_testkit::KubernetesCluster;
use lock_testkit::suite::{self, Clock, Fixture, REQUEST_LIMIT};

fn main() {
    let cluster = KubernetesCluster::start().expect("the API server starts");
    let conclusion = suite::run_with_variants([Arc::new(OneServer(cluster.kubeconfig())) as _], []);
    // `exit` runs no destructors, so stop the servers here.
    drop(cluster);
    conclusion.exit();
}

struct OneServer(PathBuf);

#[async_trait]
impl Fixture for OneServer {
    fn name(&self) -> &str {
        "kubernetes"
    }

    fn guarantees(&self) -> Guarantees {
        Guarantees { request_limit: REQUEST_LIMIT, ..Kubernetes::GUARANTEES }
    }

    /// The server's times are whole seconds.
    fn expiry_lag(&self) -> Duration {
        Duration::from_secs(1)
    }

    fn clock(&self) -> Clock {
        Clock::Real
    }

    async fn connect(&self) -> Arc<dyn Backend> {
        // One server has one clock.
        let options = KubernetesOptions::new().with_kubeconfig(&self.0).with_clock_margin(Duration::ZERO);
        Arc::new(Kubernetes::connect_with("default", options.with_request_limit(REQUEST_LIMIT)).await.expect("it runs"))
    }
}
