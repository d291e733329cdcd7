//! Finds the primary among several hosts.
//!
//! A host that does not answer delays each login by a quarter of the request timeout. If the known primary stops
//! answering, the search for the next one begins after a whole request timeout.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _, TryFutureExt as _};
use lock_core::Moment;
use lock_core::backend::timeout;

use super::client::Client;
use super::replicas;
use crate::address::hosts::Host;
use crate::error::Failure;

/// Asks whether the whole server is read-only, as a former primary may be, and when it started. A read-only setting of
/// a database or role does not count, because sessions that are already open go on renewing locks.
const ROLE_QUERY: &str = "/* hasp primary */ SELECT pg_is_in_recovery() OR (
        SELECT setting = 'on' AND source IN ('configuration file', 'command line')
        FROM pg_settings WHERE name = 'default_transaction_read_only'),
    extract(epoch FROM pg_postmaster_start_time())::text";

/// What one backend remembers between its logins.
#[derive(Default)]
pub(super) struct Search {
    /// The index of the host that was the primary at the last successful login.
    known: Mutex<Option<usize>>,
    /// False during a login and after a failed one, so that only one login waits for a host that has fallen silent.
    asks_known_first: AtomicBool,
}

impl Search {
    /// Asks the known primary, and then all other hosts at once. Once a primary has answered, the others have at least
    /// a quarter of the request timeout to answer. Fails if there are two primaries, since both would grant a lock. It
    /// does so even if one is the known primary, because the client may have missed a failover.
    pub(super) async fn run<F: Future<Output = Result<Client, Failure>> + Send>(
        &self,
        hosts: &[Host],
        connect: impl Fn(usize) -> F + Send + Sync,
        request_timeout: Duration,
    ) -> Result<Client, Failure> {
        let known = || self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let favourite = known().filter(|_| self.asks_known_first.swap(false, Ordering::Relaxed));
        let ask = |host| connect(host).and_then(Primary::ask).map(move |answer| (host, answer));
        let others: FuturesUnordered<_> = (0..hosts.len()).filter(|host| Some(*host) != favourite).map(ask).collect();
        let mut answers = FuturesUnordered::from_iter(favourite.map(ask)).chain(others);

        let began = Moment::now();
        let mut failures = Vec::new();
        let (host, mut primary) = loop {
            match answers.next().await {
                Some((host, Ok(primary))) => break (host, primary),
                Some((host, Err(failure))) => failures.push((host, failure)),
                None => {
                    // Report the most useful failure: a wrong password, then a host that is down, then a replica.
                    let weight = |one: &Failure| (one.is_refused_secret(), !matches!(one, Failure::Replica));
                    return Err(failures
                        .into_iter()
                        .map(|(_, one)| one)
                        .max_by_key(weight)
                        .unwrap_or(Failure::Replica));
                }
            }
        };
        // If this login was slow, give the other hosts as much time.
        let until =
            Moment::now().saturating_add((request_timeout / 4).max(Moment::now().saturating_duration_since(began)));
        while let Ok(Some((other, answer))) = timeout(until.remaining(), answers.next()).await {
            match answer {
                Ok(rival) if rival.started != primary.started => return Err(Failure::TwoPrimaries),
                Ok(_) => {}
                Err(failure) => failures.push((other, failure)),
            }
        }
        // A host that refuses the login may be a former primary with holders, so it must be proven to be a replica. A
        // client that stays with its known primary skips the proof, so that a replica's restart costs no lock.
        failures.retain(|(_, failure)| failure.may_leave_sessions());
        if *known() != Some(host) {
            for (other, refusal) in failures {
                let proof =
                    timeout(request_timeout, Box::pin(replicas::is_streaming(&mut primary.client, hosts, host, other)))
                        .await;
                if !matches!(proof, Ok(Ok(true))) {
                    tracing::debug!(?proof, "the primary does not show that a host is its replica");
                    return Err(Failure::UnknownRole { host: hosts[other].to_string(), refusal: refusal.into() });
                }
            }
        }
        *known() = Some(host);
        self.asks_known_first.store(true, Ordering::Relaxed);
        Ok(primary.client)
    }
}

struct Primary {
    client: Client,
    /// The server's start time. It identifies the server, whichever pooler or address leads to it.
    started: String,
}

impl Primary {
    /// Fails if no session of the server can write.
    async fn ask(mut client: Client) -> Result<Self, Failure> {
        let ask = async {
            let row = client.text(ROLE_QUERY).await?.pop().ok_or(sqlx::Error::RowNotFound)?;
            Ok((row.try_get(0)?, row.try_get(1)?))
        };
        let (is_read_only, started) = ask.await.map_err(Failure::Connect)?;
        if is_read_only { Err(Failure::Replica) } else { Ok(Self { client, started }) }
    }
}
