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

use super::cluster::{ANY_REVISION, Cluster, Membership};
use crate::error::Failure;

/// Well below the 100 streams that a proxy should allow (RFC 9113, section 6.5.2).
const WAITING_STREAMS: usize = 32;

/// The parts of one client. They share one connection.
pub(crate) struct Connection {
    pub(crate) client: Client,
    pub(crate) kv: KvClient,
    pub(crate) lease: LeaseClient,
    pub(crate) watch: WatchClient,
    /// Caps the keep-alive streams that stay open while they wait for a read. Without a limit, they could use all
    /// streams of the connection, and no read could start.
    pub(crate) waiting_streams: Semaphore,
    /// Fired when this connection is replaced. None for a client that the program provided, because we cannot create it
    /// again.
    pub(crate) replaced: Option<LossSignal>,
    is_unusable: AtomicBool,
    membership: Arc<Membership>,
}

impl Connection {
    pub(crate) fn of(client: Client, membership: &Arc<Membership>, replaced: Option<LossSignal>) -> Self {
        let kv = client.kv_client();
        let lease = client.lease_client();
        let watch = client.watch_client();
        Self {
            client,
            // The keys of a large group exceed the library's limit of 4 MB.
            kv: kv.max_decoding_message_size(usize::MAX),
            lease,
            watch: watch.max_decoding_message_size(usize::MAX),
            waiting_streams: Semaphore::new(WAITING_STREAMS),
            replaced,
            is_unusable: AtomicBool::new(false),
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
        // Boxed, so that this rarely used future does not enlarge the future of every request.
        let probe = || self.probe().boxed();
        // Check the cluster first. A restored cluster has copies of our leases, which we must not keep alive.
        if self.membership.is_refused() {
            probe().await.map_err(Failure::of_unknown_cluster)?;
        }
        let least = if T::IS_BY_CONSENSUS { self.cluster().revision() } else { ANY_REVISION };
        let failure = match request.await {
            Ok(answer) => return self.check_since(answer.origin(), least).map(|()| answer),
            Err(error) => Failure::from(error),
        };
        // An error such as "lease not found" has no cluster id, so a probe checks where it came from. A load balancer
        // over two clusters can make us accept the wrong cluster's error. We may then lose a lock, but never gain one.
        if failure.is_refusal() {
            probe().await.map_err(Failure::of_unknown_cluster)?;
        }
        Err(failure)
    }

    /// Fails if an answer comes from another cluster. The connection is then replaced, because it would stay with that
    /// cluster after the address is corrected.
    pub(crate) fn check(&self, header: Option<&ResponseHeader>) -> Result<(), Failure> {
        self.check_since(header, ANY_REVISION)
    }

    /// Like [`check`](Self::check), for an answer that must have at least the revision `least`.
    fn check_since(&self, header: Option<&ResponseHeader>, least: i64) -> Result<(), Failure> {
        self.membership.check(header, least).inspect_err(|_| self.mark_unusable())
    }

    /// Proves with one small read that the connection leads to the leader of our cluster.
    pub(crate) async fn probe(&self) -> Result<(), Failure> {
        let key = &*self.membership.cluster.probe_key;
        let least = self.cluster().revision();
        let answer = self.kv.clone().get(key, Some(GetOptions::new().with_count_only())).await?;
        self.check_since(answer.header(), least)
    }

    /// Makes the next request open a new connection, unless the program provided the client.
    pub(crate) fn mark_unusable(&self) {
        self.is_unusable.store(true, Ordering::Relaxed);
        self.mark_silent();
    }

    /// Makes the next request open a new connection, because a firewall may have dropped this one without a reset. This
    /// connection is still used if it answers before the new one.
    pub(crate) fn mark_silent(&self) {
        if let Some(replaced) = &self.replaced {
            replaced.fire();
        }
    }

    /// Whether the connection must not be used again, even if it answers.
    pub(crate) fn is_unusable(&self) -> bool {
        self.is_unusable.load(Ordering::Relaxed)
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

/// The result of a request. Every result must implement this trait, so no request can skip the cluster check.
pub(crate) trait Answer: Send + 'static {
    /// Whether the member has applied all earlier writes of the cluster before it answers.
    const IS_BY_CONSENSUS: bool = false;

    /// The header, which names the cluster that has answered.
    fn origin(&self) -> Option<&ResponseHeader>;
}

impl Answer for TxnResponse {
    const IS_BY_CONSENSUS: bool = true;

    fn origin(&self) -> Option<&ResponseHeader> {
        self.header()
    }
}

impl Answer for GetResponse {
    const IS_BY_CONSENSUS: bool = true;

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
