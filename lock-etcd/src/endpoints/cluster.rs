//! Checks that an answer comes from the cluster that keeps our locks.
//!
//! A channel reconnects without notice, and its address may then lead to another cluster, where every lock is free. So
//! each answer is checked, not each connection. The first requests therefore still reach the other cluster; a lease or
//! a key that they create there ends with its ttl.
//!
//! A cluster that is rebuilt with the same names has the same id. It shows itself by a revision that has gone back.
//! Its endpoint then stays refused, because that revision grows again. If that happens to most endpoints, all are.

use std::mem;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use etcd_client::{Client, Error as ClientError, GetOptions, GetResponse, ResponseHeader, WatchOptions};
use lock_core::Moment;
use lock_core::backend::{Replacement, RequestLimit};
use tokio::time::Instant;

use super::NO_ID;
use super::window::Window;
use crate::diagnosis::is_from_server;
use crate::error::Failure;

/// The least revision for an answer that a member may give from its own state, which can lag.
pub(crate) const ANY_REVISION: i64 = i64::MIN;

/// The cluster that keeps the locks of one backend.
pub(crate) struct Cluster {
    /// Set by the options, by the vote of the endpoints, or by the first answer of the only endpoint. It never changes,
    /// because a restored cluster looks like any other wrong one, and the old cluster may still have holders.
    pub(crate) id: OnceLock<u64>,
    /// The highest revision in any answer of this cluster.
    revision: AtomicI64,
    /// How many endpoints there are, and how many of them have had a setback.
    endpoints: AtomicUsize,
    setbacks: AtomicUsize,
    /// Set when most endpoints have had one.
    setback: OnceLock<Setback>,
    /// Decides when an error asks for a restart, because another cluster has replaced this one.
    pub(crate) replacement: Replacement,
    /// Whether the options name the id.
    is_named: bool,
    /// A key that every client of these locks may read. It need not exist.
    pub(crate) probe_key: String,
    /// All members share one request timeout, because every request waits for the same leader.
    pub(crate) request_timeout: RequestLimit,
    /// All members share one window, because requests go to one member at a time.
    pub(super) window: Window,
}

impl Cluster {
    pub(crate) fn new(id: Option<u64>, probe_key: String, request_timeout: RequestLimit) -> Arc<Self> {
        let replacement = Replacement::default();
        let is_named = id.is_some();
        let id = id.map_or_else(OnceLock::new, OnceLock::from);
        let revision = AtomicI64::new(ANY_REVISION);
        Arc::new(Self {
            id,
            revision,
            endpoints: AtomicUsize::new(0),
            setbacks: AtomicUsize::new(0),
            setback: OnceLock::new(),
            replacement,
            is_named,
            probe_key,
            request_timeout,
            window: Window::new(),
        })
    }

    /// The least revision in the answer to a request by consensus that is sent from now on.
    pub(crate) fn revision(&self) -> i64 {
        self.revision.load(Ordering::Relaxed)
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
    /// Set when an answer has had an earlier revision than it must.
    setback: OnceLock<Setback>,
}

/// A revision that has gone back.
#[derive(Clone, Copy)]
struct Setback {
    from: i64,
    to: i64,
}

impl Membership {
    pub(crate) fn new(cluster: &Arc<Cluster>, name: Arc<str>) -> Arc<Self> {
        cluster.endpoints.fetch_add(1, Ordering::Relaxed);
        Arc::new(Self { cluster: Arc::clone(cluster), name, refused_at: Mutex::default(), setback: OnceLock::new() })
    }

    /// Fails if an answer of this endpoint names another cluster, or a revision below `least`. Logs each change.
    pub(crate) fn check(&self, header: Option<&ResponseHeader>, least: i64) -> Result<(), Failure> {
        let Some(header) = header.filter(|header| header.cluster_id() != NO_ID) else { return Ok(()) };
        let found = header.cluster_id();
        let expected = *self.cluster.id.get_or_init(|| found);
        let revision = header.revision();
        if found == expected && revision < least {
            self.note_setback(Setback { from: least, to: revision });
        }
        let is_ours = found == expected && self.setback().is_none();
        let was_refused = mem::replace(&mut *self.refused_at(), (!is_ours).then(Moment::now)).is_some();
        let endpoint = &*self.name;
        if is_ours {
            self.cluster.revision.fetch_max(revision, Ordering::Relaxed);
            self.cluster.replacement.clear();
            if was_refused {
                tracing::debug!(endpoint, "an endpoint leads to the right cluster again");
            }
            return Ok(());
        }
        if let Some(Setback { from, to }) = self.setback() {
            if !was_refused {
                tracing::warn!(endpoint, from, to, "the revision of etcd has gone back, so the endpoint is refused");
            }
            return Err(Failure::EarlierRevision { from, to });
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

    /// Whether the last answer came from another cluster that a new client would accept, and not before `start`.
    pub(crate) fn is_replaced_since(&self, start: Moment) -> bool {
        let is_acceptable = !self.cluster.is_named || self.setback().is_some();
        is_acceptable && self.refused_at().is_some_and(|refused_at| refused_at >= start)
    }

    fn note_setback(&self, setback: Setback) {
        let Cluster { endpoints, setbacks, setback: of_all, .. } = &*self.cluster;
        if self.setback.set(setback).is_ok()
            && setbacks.fetch_add(1, Ordering::Relaxed) + 1 > endpoints.load(Ordering::Relaxed) / 2
        {
            of_all.get_or_init(|| setback);
        }
    }

    fn setback(&self) -> Option<Setback> {
        self.setback.get().or_else(|| self.cluster.setback.get()).copied()
    }

    fn refused_at(&self) -> MutexGuard<'_, Option<Moment>> {
        self.refused_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
