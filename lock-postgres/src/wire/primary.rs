//! Finds the primary among several hosts.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use lock_core::Moment;
use lock_core::backend::timeout;

use super::client::Client;
use crate::error::Failure;

/// A former primary may have been made read-only. If that is set only for a database or a role, its open sessions go on
/// renewing locks.
const ASK: &str = "/* hasp primary */ SELECT pg_is_in_recovery() OR (
        SELECT setting = 'on' AND source IN ('configuration file', 'command line')
        FROM pg_settings WHERE name = 'default_transaction_read_only'),
    extract(epoch FROM pg_postmaster_start_time())::text";

pub(super) struct Primary {
    /// Its position in the list.
    pub(super) host: usize,
    pub(super) client: Client,
    /// Tells two servers apart, but not two poolers or addresses of one server.
    started: String,
}

impl Primary {
    /// Fails if no session of the server can write.
    pub(super) async fn ask(host: usize, mut client: Client) -> Result<Self, Failure> {
        let ask = async {
            let row = client.text(ASK).await?.pop().ok_or(sqlx::Error::RowNotFound)?;
            Ok((row.try_get(0)?, row.try_get(1)?))
        };
        let (is_read_only, started) = ask.await.map_err(Failure::Connect)?;
        if is_read_only { Err(Failure::Replica) } else { Ok(Self { host, client, started }) }
    }

    /// Asks the `known` primary, and then all other hosts at once, so that a silent one costs no lease. After the first
    /// primary, the others have `patience` to answer. Two primaries would both grant a lock, so neither is used.
    ///
    /// The known one is no exception, because a client may have missed the failover that has replaced it.
    pub(super) async fn search<F: Future<Output = Result<Self, Failure>> + Send>(
        hosts: usize,
        known: Option<usize>,
        ask: impl Fn(usize) -> F + Send,
        patience: Duration,
    ) -> Result<Self, Failure> {
        let (began, mut failures) = (Moment::now(), Vec::new());
        let others: FuturesUnordered<_> = (0..hosts).filter(|host| Some(*host) != known).map(&ask).collect();
        let mut answers = known.map(ask).into_iter().collect::<FuturesUnordered<_>>().chain(others);
        let first = loop {
            match answers.next().await {
                Some(Ok(primary)) => break primary,
                Some(Err(failure)) => failures.push(failure),
                None => {
                    // A wrong password says more than a host that is down, and that says more than a replica.
                    let weight = |one: &Failure| (one.is_refused_secret(), !matches!(one, Failure::Replica));
                    return Err(failures.into_iter().max_by_key(weight).unwrap_or(Failure::Replica));
                }
            }
        };
        // If logins are slow, those of the other hosts are, too.
        let patience = patience.max(Moment::now().saturating_duration_since(began));
        let until = Moment::now().saturating_add(patience);
        while let Ok(Some(other)) = timeout(until.remaining(), answers.next()).await {
            match other {
                Ok(other) if other.started != first.started => return Err(Failure::TwoPrimaries),
                other => failures.extend(other.err()),
            }
        }
        // It may just as well be a replica that restarts, which must not stop all locks.
        if failures.iter().any(|failure| failure.is_refused_secret() || failure.says("shutting down")) {
            tracing::warn!(
                "another host refuses the login, and so does not tell its role; if it was the primary, end its \
                 sessions, because they may still hold locks"
            );
        }
        Ok(first)
    }
}
