//! Notices that the sentinels name another master, although the old one still answers.
//!
//! Each sentinel is asked at intervals, because its message `+switch-master` can be lost or forbidden. When that
//! message arrives, all sentinels are asked at once. Until they agree on another master, nothing changes.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::{join, join_all};
use lock_core::{ErrorKind, Moment, Secrets, backend};
use redis::aio::SendError;
use redis::{AsyncConnectionConfig, Client, ProtocolVersion, PushInfo, PushKind, RedisResult, Role};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Sentinels, master_address, name};
use crate::connection::client::with_settings;
use crate::connection::transport::authenticated_socket::AuthenticatedSocket;
use crate::connection::transport::reconnector::{NamedMaster, Reconnector};
use crate::connection::transport::socket_opener::SocketOpener;
use crate::error::Failure;
use crate::wire::address::Address;

/// How often each sentinel is asked, and the pause before a lost connection is opened again.
const INTERVAL: Duration = Duration::from_millis(500);

/// The additional pause after a sentinel has refused the login or the question.
const AFTER_REFUSAL: Duration = Duration::from_secs(3);

/// Makes `reconnector` follow the sentinels. It never returns.
pub(crate) async fn run(reconnector: &Reconnector, sentinels: &Sentinels) {
    let answers = Mutex::new(vec![None; sentinels.sentinels.len()]);
    let watch = Watch { reconnector, sentinels, answers, switched: Arc::default(), in_doubt: Notify::new() };
    let each = sentinels.sentinels.iter().enumerate().map(|(index, sentinel)| watch.keep_asking(index, sentinel));
    join(join_all(each), watch.resolve_doubts()).await;
}

struct Watch<'a> {
    reconnector: &'a Reconnector,
    sentinels: &'a Sentinels,
    /// The last answer of each sentinel, by its index in the list of sentinels.
    answers: Mutex<Vec<Option<Answer>>>,
    /// A sentinel has announced a failover.
    switched: Arc<Notify>,
    /// A minority of the sentinels has switched from our master to another.
    in_doubt: Notify,
}

#[derive(Clone)]
struct Answer {
    master: Arc<str>,
    asked_at: Moment,
    /// When this sentinel last agreed with this client about the master.
    agreed_at: Option<Moment>,
}

impl Watch<'_> {
    async fn keep_asking(&self, index: usize, given: &Client) {
        // Only with RESP3 can one connection both subscribe and ask.
        let mut sentinel = Client::open(with_settings(given.get_connection_info())).unwrap_or_else(|_| given.clone());
        loop {
            if let Err(error) = self.ask_on_one_connection(index, &sentinel).await {
                let failure = Failure::from(error).at(&name(given));
                tracing::trace!(error = failure.problem(), "a sentinel cannot be asked");
                match failure.kind() {
                    ErrorKind::Unavailable => {}
                    ErrorKind::Unsupported => sentinel = given.clone(),
                    // Only a refusal reloads the secrets, because that may be expensive.
                    _ => _ = join(self.reconnector.options.login(), sleep(AFTER_REFUSAL)).await,
                }
            }
            sleep(INTERVAL).await;
        }
    }

    /// Keeps asking one sentinel. Returns when its answer has decided a failover, so that the caller reconnects. Behind
    /// a load balancer, the connection could otherwise stay with an outdated sentinel that decides again and again.
    async fn ask_on_one_connection(&self, index: usize, sentinel: &Client) -> RedisResult<()> {
        let options = &self.reconnector.options;
        let mut tasks = JoinSet::new();
        let limit = options.login_timeout();
        let mut config = AsyncConnectionConfig::new().set_response_timeout(Some(limit));
        let has_pushes = sentinel.get_connection_info().redis_settings().protocol() != ProtocolVersion::RESP2;
        if has_pushes {
            let switched = Arc::clone(&self.switched);
            config = config.set_push_sender(move |push: PushInfo| {
                if push.kind == PushKind::Message {
                    switched.notify_waiters();
                }
                Ok::<_, SendError>(())
            });
        }
        let opener = SocketOpener::new(sentinel, options, &options.secrets.as_ref().map_or_default(Secrets::current))?;
        let mut connection = opener.connect_within(limit, config, &mut tasks).await?;
        if has_pushes && let Err(error) = connection.subscribe("+switch-master").await {
            let Some(code) = error.code() else { return Err(error) };
            tracing::debug!(sentinel = &*name(sentinel), code, "the subscription is refused; asking at intervals");
        }
        loop {
            let switched = self.switched.notified();
            let asked_at = Moment::now();
            if let Some(master) = master_address(&mut connection, &self.sentinels.name).await?
                && let master = options.reachable(master)
                && self.count(index, &master.to_string().into(), asked_at)
                && let Ok(master) = self.sentinels.client(&master)
                && self.follow(&master, asked_at).await
            {
                return Ok(());
            }
            let _ask_either_way = timeout(INTERVAL, switched).await;
        }
    }

    /// Counts the answer of one sentinel. Returns whether it has completed a majority for another master.
    fn count(&self, index: usize, master: &Arc<str>, asked_at: Moment) -> bool {
        let Some(NamedMaster { name: ours, since }) = self.reconnector.master() else { return false };
        let mut answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        let agreed_before = answers[index].as_ref().and_then(|answer| answer.agreed_at);
        let agreed_at = if *master == ours { Some(Moment::now()) } else { agreed_before };
        answers[index] = Some(Answer { master: Arc::clone(master), asked_at, agreed_at });
        if *master == ours {
            return false;
        }
        let votes = answers.iter().flatten().filter(|answer| answer.master == *master && answer.asked_at >= since);
        if votes.count() > answers.len() / 2 {
            return true;
        }
        // A sentinel that has never named our master is ignored, because it may have missed the last failover.
        if agreed_at.is_some_and(|agreed_at| agreed_at >= since) {
            self.in_doubt.notify_one();
        }
        false
    }

    /// Switches to the `named` server, unless it is a replica of our master. Sentinels name a replica if they have
    /// restarted with a configuration from before the last failover.
    async fn follow(&self, named: &Client, asked_at: Moment) -> bool {
        let options = &self.reconnector.options;
        // With the default options, this timeout plus `INTERVAL` is less than a second.
        let limit = options.request_limit / 5 * 2;
        let role = async {
            let mut socket = AuthenticatedSocket::open(named, AsyncConnectionConfig::new(), options, limit).await?;
            Ok::<_, Failure>(redis::cmd("ROLE").query_async(&mut socket.connection).await?)
        };
        if let Ok(Ok(Role::Replica { primary_ip, primary_port, .. })) = backend::timeout(limit, role).await
            && let Some(ours) = self.reconnector.master()
            && options.reachable(Address { host: primary_ip, port: primary_port }).to_string() == *ours.name
        {
            return false;
        }
        self.reconnector.follow(&name(named), asked_at)
    }

    /// Whenever a minority names another master, decides by the same rule as for a new connection.
    async fn resolve_doubts(&self) {
        let options = &self.reconnector.options;
        loop {
            self.in_doubt.notified().await;
            let asked_at = Moment::now();
            match self.sentinels.master(options, options.login_timeout() / 2).await {
                Ok(master) => _ = self.follow(&master, asked_at).await,
                Err(failure) => tracing::debug!(error = failure.problem(), "staying with the master"),
            }
            sleep(INTERVAL).await;
        }
    }
}
