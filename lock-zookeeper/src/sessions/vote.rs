//! Checks that a new session belongs to the ensemble of most servers. In another ensemble, every lock would be free.
//!
//! An ensemble has no id. So the session creates a *marker*, an ephemeral node with a random name, and each server is
//! asked for it in a short session of its own.

use std::collections::HashSet;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use lock_core::Moment;
use lock_core::backend::{ClaimId, timeout};
use tokio::net::TcpStream;
use zookeeper_client::{Acls, Client, CreateMode, Error as ClientError};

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
    /// What the agreeing servers have shown of their ensemble.
    pub(super) signs: HashSet<Sign>,
    has_majority: bool,
}

/// Something by which an ensemble is recognised later. It is no id: members may write their list in different ways, and
/// it changes with the members.
#[derive(PartialEq, Eq, Hash)]
pub(super) enum Sign {
    Members(Vec<u8>),
    /// For a server that shows no members, such as a standalone one.
    Address(String),
}

/// The zxid and the time of a node's creation; none if the node cannot be seen.
type Origin = Option<(i64, i64)>;

impl<'a> Vote<'a> {
    /// Asks all servers at once, until more than half of them agree. The caller limits the wait for the first answer.
    pub(super) async fn take(
        dialer: &'a Dialer,
        options: &ZooKeeperOptions,
        client: &Client,
    ) -> Result<Self, ClientError> {
        let marker = mark(client, options).await?;
        // A user that may not create the marker compares the prefix.
        let node = marker.as_deref().unwrap_or(if options.prefix.is_empty() { "/" } else { &options.prefix });
        let expected = origin(client, node).await?;
        let mut pending = FuturesUnordered::new();
        for server in &dialer.servers.all {
            pending.push(ask(dialer, server, node).map(move |answer| (server, answer)));
        }
        let (mut vote, mut end) = (Self::default(), None);
        while !vote.has_majority
            && let Ok(Some((server, answer))) =
                timeout(end.map_or(Duration::MAX, |end: Moment| end.remaining()), pending.next()).await
        {
            match answer {
                Ok((found, sign)) if found == expected => {
                    vote.agreeing.push(server);
                    vote.signs.insert(sign);
                    vote.has_majority = vote.agreeing.len() > dialer.servers.all.len() / 2;
                }
                // The members of an ensemble have the same users.
                Ok(_) | Err(ClientError::AuthFailed) => vote.dissenting.push(server),
                Err(error) => {
                    tracing::debug!(%server, %error, "a server is down, and has no vote");
                    continue;
                }
            }
            end.get_or_insert_with(|| {
                Moment::now().saturating_add(options.request_limit.min(options.connect_limit / 4))
            });
        }
        drop(pending);
        if marker.is_some()
            && let Err(error) = client.delete(node, None).await
        {
            tracing::debug!(%error, "a marker stays until its session ends");
        }
        Ok(vote)
    }

    /// Whether the session may be used. Without a majority, no server may dissent, and the ensemble must be the one
    /// that is `known` from earlier sessions.
    pub(super) fn accepts(&self, known: &HashSet<Sign>) -> bool {
        self.has_majority || (self.dissenting.is_empty() && (known.is_empty() || !known.is_disjoint(&self.signs)))
    }

    /// Says why the session is not accepted.
    pub(super) fn failure(&self) -> Failure {
        let [agreeing, dissenting] = [&self.agreeing, &self.dissenting]
            .map(|servers| servers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "));
        Failure::NoEnsemble(if dissenting.is_empty() {
            format!("only {agreeing} answered, which may be another ensemble than this client has used so far")
        } else {
            format!("the ensemble of {agreeing} is not that of {dissenting}, and none has a majority of the servers")
        })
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
            Err(ClientError::NoNode) if !parent.is_empty() => parent = path::split(parent).0,
            Err(error) if refuses_nodes(&error) => return Ok(None),
            Err(error) => return Err(error),
        }
    }
}

/// Reads a node at one server. Tries again while the server's port is open, because during an election only a server of
/// another ensemble would answer.
async fn ask(dialer: &Dialer, server: &Server, node: &str) -> Result<(Origin, Sign), ClientError> {
    loop {
        let answer = ask_once(dialer, server, node).await;
        if matches!(answer, Ok(_) | Err(ClientError::AuthFailed))
            || TcpStream::connect((&*server.host, server.port)).await.is_err()
        {
            return answer;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn ask_once(dialer: &Dialer, server: &Server, node: &str) -> Result<(Origin, Sign), ClientError> {
    let client = dialer.connect_to(server).await?;
    let (origin, config) = tokio::join!(origin(&client, node), client.get_config());
    let sign = match config {
        Ok((members, _)) if !members.is_empty() => Sign::Members(members),
        Err(error) if !is_answer(&error) => return Err(error),
        _ => Sign::Address(server.to_string()),
    };
    Ok((origin?, sign))
}

async fn origin(client: &Client, node: &str) -> Result<Origin, ClientError> {
    let (synced, found) = tokio::join!(client.sync("/"), client.check_stat(node));
    match synced.and(found) {
        Err(ClientError::NoAuth) => Ok(None),
        found => Ok(found?.map(|stat| (stat.czxid, stat.ctime))),
    }
}
