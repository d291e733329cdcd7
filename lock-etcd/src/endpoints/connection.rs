//! One connection to an endpoint, and the answers that it checks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use etcd_client::{
    Client, Error as ClientError, GetOptions, GetResponse, KvClient, LeaseClient, LeaseGrantResponse,
    LeaseRevokeResponse, LeaseTimeToLiveResponse, ResponseHeader, TxnResponse, WatchClient,
};
use futures_util::FutureExt;
use lock_core::backend::LossSignal;
use tokio::sync::Semaphore;

use super::cluster::{Cluster, Membership};
use crate::error::Failure;

/// Well below the 100 streams that a proxy should allow (RFC 9113, section 6.5.2).
const WAITING_STREAMS: usize = 32;

/// The parts of one client. They share one connection.
pub(crate) struct Connection {
    pub(crate) client: Client,
    pub(crate) kv: KvClient,
    pub(crate) lease: LeaseClient,
    pub(crate) watch: WatchClient,
    /// A permit for each stream that stays open while it waits for a later one. Such streams could use up all.
    pub(crate) waiting_streams: Semaphore,
    /// Fired when this connection is replaced. None for a client that the program provided, because we cannot create it
    /// again.
    pub(crate) replaced: Option<LossSignal>,
    is_wrong: AtomicBool,
    membership: Arc<Membership>,
}

impl Connection {
    pub(crate) fn of(client: Client, membership: &Arc<Membership>, replaced: Option<LossSignal>) -> Self {
        let (kv, lease, watch) = (client.kv_client(), client.lease_client(), client.watch_client());
        Self {
            client,
            // The keys of a large group exceed the library's limit of 4 MB.
            kv: kv.max_decoding_message_size(usize::MAX),
            lease,
            watch: watch.max_decoding_message_size(usize::MAX),
            waiting_streams: Semaphore::new(WAITING_STREAMS),
            replaced,
            is_wrong: AtomicBool::new(false),
            membership: Arc::clone(membership),
        }
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.membership.cluster
    }

    /// Sends a request, and returns its answer or its refusal only if that comes from our cluster.
    pub(crate) async fn exchange<T: Answer>(
        self: Arc<Self>,
        request: impl Future<Output = Result<T, ClientError>> + Send,
    ) -> Result<T, Failure> {
        // In a box, because every request would carry the space for this future.
        let probe = || self.probe().boxed();
        // A restored cluster has our leases. Our keep-alives would keep its copies of our locks alive.
        if self.membership.is_refused() {
            probe().await.map_err(Failure::of_unknown_cluster)?;
        }
        let failure = match request.await {
            Ok(answer) => return self.check(answer.origin()).map(|()| answer),
            Err(error) => Failure::from(error),
        };
        // An error such as "lease not found" has no header. If the endpoint changes its cluster before the probe, as a
        // load balancer over two clusters can, the error counts. That can cost a lock, but grants none.
        if failure.is_refusal() {
            probe().await.map_err(Failure::of_unknown_cluster)?;
        }
        Err(failure)
    }

    /// Fails if an answer comes from another cluster. The connection is then replaced, because it would stay with that
    /// cluster after the address is corrected.
    pub(crate) fn check(&self, header: Option<&ResponseHeader>) -> Result<(), Failure> {
        self.membership.check(header).inspect_err(|_| self.mark_replaced())
    }

    /// Proves with one small read that the connection leads to the leader of our cluster.
    pub(crate) async fn probe(&self) -> Result<(), Failure> {
        let key = &*self.membership.cluster.probe_key;
        let answer = self.kv.clone().get(key, Some(GetOptions::new().with_count_only())).await?;
        self.check(answer.header())
    }

    /// Makes the next request open a new connection, if we can create the client again.
    pub(crate) fn mark_replaced(&self) {
        self.is_wrong.store(true, Ordering::Relaxed);
        self.mark_silent();
    }

    /// The same, because a firewall may have dropped this connection without a reset. It is used again if it answers
    /// before the new one.
    pub(crate) fn mark_silent(&self) {
        if let Some(replaced) = &self.replaced {
            replaced.fire();
        }
    }

    /// Whether the connection must not be used again, even if it answers.
    pub(crate) fn is_wrong(&self) -> bool {
        self.is_wrong.load(Ordering::Relaxed)
    }

    pub(crate) async fn until_replaced(&self) {
        match &self.replaced {
            Some(replaced) => replaced.fired().await,
            None => std::future::pending().await,
        }
    }

    pub(crate) fn is_replaced(&self) -> bool {
        self.replaced.as_ref().is_some_and(LossSignal::is_fired)
    }
}

/// The result of a request. Only requests with such a result can be sent, so none can miss the check of its cluster.
pub(crate) trait Answer: Send + 'static {
    /// The header, which names the cluster that has answered.
    fn origin(&self) -> Option<&ResponseHeader>;
}

impl Answer for TxnResponse {
    fn origin(&self) -> Option<&ResponseHeader> {
        self.header()
    }
}

impl Answer for GetResponse {
    fn origin(&self) -> Option<&ResponseHeader> {
        self.header()
    }
}

impl Answer for LeaseGrantResponse {
    fn origin(&self) -> Option<&ResponseHeader> {
        self.header()
    }
}

impl Answer for LeaseRevokeResponse {
    fn origin(&self) -> Option<&ResponseHeader> {
        self.header()
    }
}

impl Answer for LeaseTimeToLiveResponse {
    fn origin(&self) -> Option<&ResponseHeader> {
        self.header()
    }
}
