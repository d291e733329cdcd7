//! Checks that an answer comes from the cluster that keeps our locks.
//!
//! A channel reconnects without notice, and its address may then lead to another cluster, where every lock is free. So
//! each answer is checked, not each connection. The first requests therefore still reach the other cluster; a lease or
//! a key that they create there ends with its ttl.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use etcd_client::{Client, Error as ClientError, GetOptions, GetResponse, ResponseHeader, WatchOptions};
use lock_core::Moment;
use lock_core::backend::{Replacement, RequestLimit};
use tokio::time::Instant;

use super::NO_ID;
use super::window::Window;
use crate::diagnosis::is_from_server;
use crate::error::Failure;

/// The cluster that keeps the locks of one backend.
pub(crate) struct Cluster {
    /// Set by the options, by the vote of the endpoints, or by the first answer of the only endpoint. It never changes,
    /// because a restored cluster looks like any other wrong one, and the old cluster may still have holders.
    pub(crate) id: OnceLock<u64>,
    /// Decides when an error asks for a restart, because another cluster has replaced this one. `None` if the options
    /// name the id, because a restart would then refuse another cluster, too.
    pub(crate) replacement: Option<Replacement>,
    /// A key that every client of these locks may read. It need not exist.
    pub(crate) probe_key: String,
    /// All members share one request timeout, because every request waits for the same leader.
    pub(crate) request_timeout: RequestLimit,
    /// All members share one window, because requests go to one member at a time.
    pub(super) window: Window,
}

impl Cluster {
    pub(crate) fn new(id: Option<u64>, probe_key: String, request_timeout: RequestLimit) -> Arc<Self> {
        let replacement = id.is_none().then(Replacement::default);
        let id = id.map_or_else(OnceLock::new, OnceLock::from);
        Arc::new(Self { id, replacement, probe_key, request_timeout, window: Window::new() })
    }

    /// Reads from the member's own state. The key is new each time, because a proxy may cache such reads.
    pub(crate) async fn read_locally(&self, client: &Client) -> Result<GetResponse, ClientError> {
        let key = format!("{}{:x}", self.probe_key, fastrand::u64(..));
        client.kv_client().get(key, Some(GetOptions::new().with_count_only().with_serializable())).await
    }

    /// Fails if the client leads to `etcd grpc-proxy`, which answers our keep-alives with the replies to its own, or
    /// even with the time that a lease has left.
    ///
    /// This asks to watch an empty range, which needs no permission and changes nothing. A member's refusal contains
    /// its cluster id. The proxy refuses the watch itself, without a cluster id (`recvLoop` in `grpcproxy/watch.go`).
    ///
    /// Every new connection runs this check, so the check also measures the member's latency.
    pub(crate) async fn refuse_grpc_proxy(&self, client: &Client) -> Result<(), Failure> {
        let empty = WatchOptions::new().with_range(&*self.probe_key);
        let refusal = async { client.watch_client().watch(&*self.probe_key, Some(empty)).await?.message().await };
        let began = Instant::now();
        match refusal.await.inspect(|_| self.request_timeout.note_login(began.elapsed())) {
            Ok(Some(refusal)) if refusal.header().map_or(NO_ID, ResponseHeader::cluster_id) == NO_ID => {
                Err(Failure::GrpcProxy)
            }
            Err(error) if !is_from_server(&error) => Err(Failure::Connect(error)),
            _ => Ok(()),
        }
    }
}

/// Whether one endpoint leads to the cluster.
pub(crate) struct Membership {
    pub(crate) cluster: Arc<Cluster>,
    /// How messages name the endpoint.
    pub(crate) name: Arc<str>,
    /// When the last answer arrived, if it came from another cluster.
    refused_at: Mutex<Option<Moment>>,
}

impl Membership {
    pub(crate) fn new(cluster: &Arc<Cluster>, name: Arc<str>) -> Arc<Self> {
        Arc::new(Self { cluster: Arc::clone(cluster), name, refused_at: Mutex::default() })
    }

    /// Fails if an answer of this endpoint names another cluster. Logs each change.
    pub(crate) fn check(&self, header: Option<&ResponseHeader>) -> Result<(), Failure> {
        let Some(found) = header.map(ResponseHeader::cluster_id).filter(|id| *id != NO_ID) else { return Ok(()) };
        let expected = *self.cluster.id.get_or_init(|| found);
        let was_refused = mem::replace(&mut *self.refused_at(), (found != expected).then(Moment::now)).is_some();
        let endpoint = &*self.name;
        if found == expected {
            self.cluster.replacement.iter().for_each(Replacement::clear);
            if was_refused {
                tracing::debug!(endpoint, "an endpoint leads to the right cluster again");
            }
            return Ok(());
        }
        if !was_refused {
            let found = format!("{found:x}");
            let expected = format!("{expected:x}");
            tracing::warn!(endpoint, found, expected, "an endpoint leads to another etcd cluster and is refused");
        }
        Err(Failure::OtherCluster { found, expected })
    }

    /// Whether the last answer came from another cluster.
    pub(crate) fn is_refused(&self) -> bool {
        self.refused_at().is_some()
    }

    /// Whether the last answer came from another cluster, and not before `start`.
    pub(crate) fn is_refused_since(&self, start: Moment) -> bool {
        self.refused_at().is_some_and(|refused_at| refused_at >= start)
    }

    fn refused_at(&self) -> MutexGuard<'_, Option<Moment>> {
        self.refused_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
