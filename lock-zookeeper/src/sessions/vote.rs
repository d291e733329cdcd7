//! Checks that a session belongs to the ensemble of most servers. In another ensemble, every lock would be free.
//!
//! An ensemble has no id. So the session creates a *marker*, an ephemeral node with a random name, and each server is
//! asked for it in a short session of its own. The vote is repeated for each new connection, because a member that is
//! restarted outside its ensemble still knows the sessions.
//!
//! A new session is accepted if more than half of the servers have the marker. Without such a majority, it is accepted
//! if every server that answers within a request timeout of the first has the marker. In that case, a client that has
//! had an earlier session must also recognise the ensemble's [`Fingerprint`]. If the session is outvoted, the client
//! creates another session at the other servers.
//!
//! After a reconnection, requests wait for the vote. The session continues if most servers have the marker, or if no
//! server reports within a request timeout that the marker is missing. If most servers lack the marker, the session's
//! locks are lost. Otherwise the vote is repeated.
//!
//! A client that reconnects to another ensemble is told there that its session has expired. So `Session::resume` asks
//! the other servers, for at most a request timeout, before the locks count as lost.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use lock_core::Moment;
use lock_core::backend::{ClaimId, timeout};
use zookeeper_client::{Acls, Client, CreateMode, Error as ClientError, SessionState, StateWatcher};

use super::addresses;
use super::dialer::Dialer;
use crate::error::{Failure, is_answer, refuses_nodes};
use crate::servers::Server;
use crate::{ZooKeeperOptions, path};

/// The pause before a server is asked again.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// What the servers say about one session. Those that are down or silent say nothing.
#[derive(Default)]
pub(super) struct Vote<'a> {
    pub(super) agreeing: Vec<&'a Server>,
    pub(super) dissenting: Vec<&'a Server>,
    /// The fingerprints of the agreeing servers.
    pub(super) fingerprints: HashSet<Fingerprint>,
    has_majority: bool,
}

/// The data by which a client recognises an ensemble later. It is not a reliable id: servers may write the list of
/// members in different ways, and the members can change.
#[derive(PartialEq, Eq, Hash)]
pub(super) enum Fingerprint {
    Members(Vec<u8>),
    /// For a server that shows no members, such as a standalone one.
    Address(String),
}

/// Why the servers vote.
#[derive(Clone, Copy)]
pub(super) enum Occasion {
    NewSession,
    Reconnection,
}

/// The transaction and the time of a node's creation. They differ between nodes of the same name in two ensembles.
#[derive(PartialEq, Eq)]
struct Origin {
    czxid: i64,
    ctime: i64,
}

/// The answer of one server.
struct Ballot {
    /// None if the node cannot be seen there.
    origin: Option<Origin>,
    fingerprint: Fingerprint,
}

impl<'a> Vote<'a> {
    /// Asks all servers at once, until more than half of them agree. For a new session, the caller limits the wait for
    /// the first answer.
    pub(super) async fn take(
        dialer: &'a Dialer,
        options: &ZooKeeperOptions,
        client: &Client,
        occasion: Occasion,
    ) -> Result<Self, ClientError> {
        let marker = mark(client, options).await?;
        // If the user may not create the marker, compare the prefix's node instead.
        let node = marker.as_deref().unwrap_or(if options.prefix.is_empty() { "/" } else { &options.prefix });
        let expected = origin(client, node).await?;
        let mut pending = FuturesUnordered::new();
        for server in &dialer.servers.all {
            pending.push(ask(dialer, server, node).map(move |answer| (server, answer)));
        }
        let end_from_now = || Moment::now().saturating_add(options.request_limit.min(options.connect_limit / 4));
        let mut end = match occasion {
            // The first answer starts the timeout.
            Occasion::NewSession => None,
            Occasion::Reconnection => Some(end_from_now()),
        };
        let mut vote = Self::default();
        while !vote.has_majority
            && let Ok(Some((server, answer))) =
                timeout(end.map_or(Duration::MAX, |end: Moment| end.remaining()), pending.next()).await
        {
            match answer {
                Ok(Ballot { origin, fingerprint }) if origin == expected => {
                    vote.agreeing.push(server);
                    vote.fingerprints.insert(fingerprint);
                    vote.has_majority = vote.agreeing.len() > dialer.servers.all.len() / 2;
                }
                // All members have the same users, so a server that refuses our login belongs to another ensemble.
                Ok(_) | Err(ClientError::AuthFailed) => vote.dissenting.push(server),
                Err(error) => {
                    tracing::debug!(%server, %error, "a server is down, and has no vote");
                    continue;
                }
            }
            end.get_or_insert_with(end_from_now);
        }
        drop(pending);
        if marker.is_some()
            && let Err(error) = client.delete(node, None).await
        {
            tracing::debug!(%error, "a marker could not be deleted; it stays until its session ends");
        }
        Ok(vote)
    }

    /// Votes on a session that has reconnected. Only dissent counts against it, so that its locks survive if the
    /// servers accept no further connection.
    pub(super) async fn repeat(
        dialer: &'a Dialer,
        options: &ZooKeeperOptions,
        client: &Client,
    ) -> Result<Verdict, ClientError> {
        let vote = Self::take(dialer, options, client, Occasion::Reconnection).await?;
        Ok(if vote.has_majority || vote.dissenting.is_empty() {
            Verdict::Accepted
        } else if vote.dissenting.len() > dialer.servers.all.len() / 2 {
            Verdict::Outvoted
        } else {
            Verdict::Undecided
        })
    }

    /// Whether a new session may be used. Without a majority, no server may dissent, and the ensemble must be the one
    /// that is `known` from earlier sessions.
    pub(super) fn accepts(&self, known: &HashSet<Fingerprint>) -> bool {
        let is_first_session = known.is_empty();
        let is_recognised = !known.is_disjoint(&self.fingerprints);
        self.has_majority || (self.dissenting.is_empty() && (is_first_session || is_recognised))
    }

    /// Says why the session is not accepted.
    pub(super) fn failure(&self) -> Failure {
        let [agreeing, dissenting] = [&self.agreeing, &self.dissenting]
            .map(|servers| servers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "));
        Failure::NoEnsemble(if dissenting.is_empty() {
            format!("only {agreeing} answered, which may belong to another ensemble and not to the one used so far")
        } else {
            format!("the ensemble of {agreeing} is not that of {dissenting}, and none has a majority of the servers")
        })
    }
}

/// The result of a repeated vote.
#[derive(Debug)]
pub(super) enum Verdict {
    Accepted,
    Outvoted,
    Undecided,
}

/// A vote that has accepted one connection. With a single server there are no votes, and it covers all connections.
#[derive(Clone)]
pub(super) struct Approval(Option<Arc<Mutex<StateWatcher>>>);

impl Approval {
    /// The approval lasts until `connection` has a change to report.
    pub(super) fn new(dialer: &Dialer, connection: &StateWatcher) -> Self {
        Self(dialer.servers.are_several().then(|| Arc::new(Mutex::new(connection.clone()))))
    }

    /// Fails if the connection has ended. A reply then counts as lost, because the client library may have sent its
    /// request on the next connection.
    pub(super) fn check(&self) -> Result<(), ClientError> {
        let Some(connection) = &self.0 else { return Ok(()) };
        // One thread at a time, because the client's watcher does not work with many waiters.
        let connection = connection.lock().unwrap_or_else(PoisonError::into_inner);
        let is_open = connection.peek_state() == SessionState::SyncConnected
            && connection.clone().changed().now_or_never().is_none();
        drop(connection);
        if is_open { Ok(()) } else { Err(ClientError::ConnectionLoss) }
    }
}

/// Creates the marker where the first lock would create a node: in the prefix, or in the nearest path above it that
/// exists. Returns none if the server refuses that.
async fn mark(client: &Client, options: &ZooKeeperOptions) -> Result<Option<String>, ClientError> {
    let mode = CreateMode::Ephemeral.with_acls(Acls::new(&options.acls));
    let mut parent = &*options.prefix;
    loop {
        // No key has this segment, because an escape has two hex digits.
        let marker = format!("{parent}/%marker-{:032x}", ClaimId::random().bits());
        match client.create(&marker, &[], &mode).await {
            Ok(_) => return Ok(Some(marker)),
            Err(ClientError::NoNode) if !parent.is_empty() => parent = path::parent(parent),
            Err(error) if refuses_nodes(&error) => return Ok(None),
            Err(error) => return Err(error),
        }
    }
}

/// Reads a node at one server, even if its logins are slow.
async fn ask(dialer: &Dialer, server: &Server, node: &str) -> Result<Ballot, ClientError> {
    let fallback = async {
        let client = dialer.connect_as_fallback(&dialer.servers.only(|one| one == server)).await?;
        Some(read(client, server, node).await)
    };
    tokio::select! {
        biased;
        answer = ask_while_open(dialer, server, node) => answer,
        Some(Ok(answer)) = fallback => Ok(answer),
    }
}

/// Retries while the server's port is open. Our servers grant no session during an election, so without retries only
/// the servers of another ensemble would vote.
async fn ask_while_open(dialer: &Dialer, server: &Server, node: &str) -> Result<Ballot, ClientError> {
    loop {
        let answer = dialer.connect_to(server).and_then(|client| read(client, server, node)).await;
        if matches!(answer, Ok(_) | Err(ClientError::AuthFailed)) || addresses::connect(server).await.is_err() {
            return answer;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn read(client: Client, server: &Server, node: &str) -> Result<Ballot, ClientError> {
    let (origin, config) = tokio::join!(origin(&client, node), client.get_config());
    let fingerprint = match config {
        Ok((members, _)) if !members.is_empty() => Fingerprint::Members(members),
        Err(error) if !is_answer(&error) => return Err(error),
        _ => Fingerprint::Address(server.to_string()),
    };
    Ok(Ballot { origin: origin?, fingerprint })
}

/// Returns none if the node cannot be seen.
async fn origin(client: &Client, node: &str) -> Result<Option<Origin>, ClientError> {
    let (synced, found) = tokio::join!(client.sync("/"), client.check_stat(node));
    match synced.and(found) {
        Err(ClientError::NoAuth) => Ok(None),
        found => Ok(found?.map(|stat| Origin { czxid: stat.czxid, ctime: stat.ctime })),
    }
}
