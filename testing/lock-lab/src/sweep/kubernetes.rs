//! Two API servers on one etcd, behind an address that a rolling restart moves from one to the other.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lock_core::Result;
use lock_core::backend::{Backend, async_trait};
use lock_stores::adapter::{Action, Running, Settings};
use lock_testkit::sweep::{Protocol, Target};

use super::support::endpoint;
use crate::failure::Failure;
use crate::strategy::Strategy;
use crate::strategy::address::host_in;
use crate::strategy::kind::Store;

pub(super) struct Kubernetes {
    strategy: Strategy,
    servers: Box<dyn Running>,
    urls: Vec<String>,
    current: AtomicUsize,
}

impl Kubernetes {
    pub(super) fn start(strategy: Strategy) -> Result<Arc<dyn Target>, Failure> {
        let servers = (Store::Kubernetes.adapter().start)(&Settings { has_spare: true, ..Settings::default() })?;
        Ok(Arc::new(Self { strategy, urls: servers.deployment().urls(), servers, current: AtomicUsize::new(0) }))
    }
}

#[async_trait]
impl Target for Kubernetes {
    fn protocol(&self) -> Protocol {
        Protocol::Kubernetes
    }

    fn servers(&self) -> Vec<SocketAddr> {
        let url = &self.urls[self.current.load(Ordering::SeqCst)];
        vec![url[host_in(url)].parse().expect("a private server has a numeric address")]
    }

    async fn connect(&self, at: Vec<SocketAddr>, request_limit: Duration) -> Result<Arc<dyn Backend>> {
        let login = &self.urls[0][..host_in(&self.urls[0]).start];
        self.strategy.backend(&endpoint(&at, request_limit, |addr| format!("{login}{addr}"))).await
    }

    fn events(&self) -> &[&str] {
        &["restart"]
    }

    fn cause(&self, _: &str, resume: &mut dyn FnMut()) -> io::Result<()> {
        let old = self.current.fetch_xor(1, Ordering::SeqCst);
        self.servers.apply(old, Action::Kill)?;
        resume();
        self.servers.apply(old, Action::Restart)
    }
}
