//! The algorithm of [`Advisory`]: a lock is a number, which one session holds until it unlocks it or ends.
//!
//! 1. **Acquire.** Open a session, and call `pg_try_advisory_lock` with a hash of the name. A waiter repeats the call.
//! 2. **Renew.** Ask the server whether that session still exists. The lock has no ttl, so nothing changes.
//! 3. **Release.** Call `pg_advisory_unlock` in the same session, and close it.
//!
//! A session is never reused for a second claim. By then the address may lead to another server, and a delayed forced
//! release of the first lock could still end the session.
//!
//! Source: "Advisory Locks", in the chapter "Explicit Locking" of PostgreSQL's documentation.

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt as _;
use futures_util::future::join_all;
use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{Claim, Grant, Renew, Renewal, Stop, Undone};
use lock_core::{Effect, Error, ErrorKind, Moment, Release, Result};
use tokio::sync::{Mutex, OnceCell};
use tokio::time::Instant;

use super::session::Session;
use super::{Advisory, NAME, holders, pooler};
use crate::error::{Failure, explain};
use crate::wire::row::id;
use crate::wire::server::Server;

/// How often a waiter tries again.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The cap on a renewal's extended timeout, because a release must wait until the renewal is done with the session.
const LONGEST_RENEWAL: Duration = Duration::from_secs(5);

/// The session locks of one server.
pub(super) struct SessionLocks {
    pub(super) server: Server,
    pub(super) request_timeout: Duration,
}

/// The session that holds a lock, until its release. The server frees the lock when the session ends.
struct Holder(Mutex<Option<Session>>);

impl Holder {
    fn of(grant: &Grant) -> Option<&Self> {
        grant.state.as_ref()?.downcast_ref()
    }
}

impl SessionLocks {
    pub(super) async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let session = Mutex::new(None);
        let attempt = || async {
            let granted = self.attempt(claim, &mut *session.lock().await).await?;
            Ok(granted.map_or(Attempt::Busy { remaining: None }, Attempt::Granted))
        };
        wait::poll(stop, POLL_INTERVAL, attempt).await
    }

    /// Leaves the session in `kept` if the lock is busy. After a failure it closes the session, which may hold the
    /// lock.
    pub(super) async fn attempt(&self, claim: &Claim, kept: &mut Option<Session>) -> Result<Option<Grant>> {
        let checked = Advisory::GUARANTEES.round_ttl(claim.lease.ttl(), NAME, "acquire");
        checked.map_err(|error| error.with_key(&claim.key))?;
        let explain = |failure| explain(failure, NAME, "acquire").with_key(&claim.key);
        let mut session = match kept.take() {
            Some(session) => session,
            None => self.open().await.map_err(explain)?,
        };
        // - A replica would grant a lock that the primary has granted too. Asking it for a transaction id makes it
        //   fail.
        // - Advisory locks are re-entrant, and a pooler may give us the holder's session. So lock, unlock, check that
        //   the session no longer holds the lock, and lock again. The first call spares a busy lock the costly check.
        // - `application_name` is the claim exactly while the session holds the lock.
        let acquire = format!(
            "/* hasp acquire */ SELECT CASE WHEN pg_is_in_recovery() THEN pg_current_xact_id() IS NULL \
             WHEN NOT pg_try_advisory_lock({number}) THEN false \
             WHEN NOT pg_advisory_unlock({number}) THEN false \
             WHEN EXISTS (SELECT FROM {entries} AND pid = pg_backend_pid()) THEN false \
             WHEN pg_try_advisory_lock({number}) \
             THEN set_config('application_name', set_config('hasp.claim', '{id}', false), false) IS NOT NULL \
             ELSE false END",
            number = holders::number(&claim.key),
            entries = holders::entries(&claim.key),
            id = id(claim),
        );
        let sent_at = Moment::now();
        match session.ask(&acquire).await {
            Ok(true) => {}
            Ok(false) => {
                *kept = Some(session);
                return Ok(None);
            }
            Err(failure) => {
                if let Failure::Timeout(waited) = failure {
                    self.server.adaptive_timeout.await_late_reply(waited, session.catches_up());
                }
                return Err(explain(failure));
            }
        }
        let holder = Arc::new(Holder(Mutex::new(Some(session))));
        Ok(Some(Grant::new(claim.clone(), sent_at, claim.lease.ttl()).with_state(holder)))
    }

    pub(super) async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let sent_at = Moment::now();
        let claims = &OnceCell::new();
        // A renewal cannot switch to another connection, so it waits as long as the batch's shortest lease can afford.
        let spare = batch.iter().map(|renew| renew.ttl / 6).fold(LONGEST_RENEWAL, Duration::min);
        let reply_timeout = self.request_timeout.max(spare);
        let renewals = batch.iter().map(|renew| async move {
            let with_key = |error: Error| error.with_key(&renew.grant.claim.key);
            Advisory::GUARANTEES.round_ttl(renew.ttl, NAME, "renew").map_err(with_key)?;
            if self.is_held(renew.grant, reply_timeout, claims).await.map_err(with_key)? {
                return Ok(Renewal::new(sent_at, renew.ttl));
            }
            Err(with_key(Error::new(ErrorKind::Lost, Effect::None, NAME, "renew", "the lock has lost its session")))
        });
        join_all(renewals).await
    }

    /// Asks the grant's session whether it still holds the lock. If that session belongs to another runtime, it looks
    /// for the claim in `claims` instead, which a new session reads once for the whole batch.
    async fn is_held(
        &self,
        grant: &Grant,
        reply_timeout: Duration,
        claims: &OnceCell<Result<Vec<String>>>,
    ) -> Result<bool> {
        let explain = |failure| explain(failure, NAME, "renew");
        let Some(holder) = Holder::of(grant) else { return Ok(false) };
        let id = id(&grant.claim);
        let mut kept = holder.0.lock().await;
        let Some(session) = kept.as_mut() else { return Ok(false) };
        if !session.is_on_current_runtime() {
            let read = async { holders::of_all_locks(&mut self.open().await?).await };
            let claims = claims.get_or_init(|| read.map_err(explain)).await;
            return Ok(claims.as_ref().map_err(Clone::clone)?.contains(&id));
        }
        // A pooler copies `application_name` to its client's next session, but does not copy `hasp.claim`.
        let ask = format!("/* hasp renew */ SELECT current_setting('hasp.claim', true) IS NOT DISTINCT FROM '{id}'");
        let began = Instant::now();
        let answer = session
            .ask_within(reply_timeout, &ask)
            .await
            .inspect(|_| self.server.adaptive_timeout.note_delay(began.elapsed()));
        // After a timeout the session stays open, because its holder relies on the lock until the deadline.
        if answer.as_ref().is_err_and(Failure::is_closed) {
            *kept = None;
            return Ok(false);
        }
        if answer.map_err(explain)? { Ok(true) } else { Err(pooler::moved(ErrorKind::Lost, "renew")) }
    }

    pub(super) async fn release(grant: &Grant) -> Result<Release> {
        let key = &grant.claim.key;
        let Some(holder) = Holder::of(grant) else { return Ok(Release::NotHeld) };
        let Some(mut session) = holder.0.lock().await.take() else { return Ok(Release::NotHeld) };
        let release = format!(
            "/* hasp release */ SELECT pg_advisory_unlock({}), set_config('application_name', 'hasp', false)",
            holders::number(key)
        );
        match session.ask(&release).await {
            Ok(true) => Ok(Release::Released),
            // The holder's own session has the lock for as long as it answers.
            Ok(false) => Err(pooler::moved(ErrorKind::InvalidInput, "release").with_key(key)),
            // The server says that it has ended the session, and so the lock. If the connection closes without such an
            // error, the outcome is unknown, because the release may have been applied first.
            Err(failure) if failure.is_closed() && failure.sqlstate().is_some() => Ok(Release::NotHeld),
            Err(failure) => Err(explain(failure, NAME, "release").with_key(key)),
        }
    }

    /// Ends the session of the claim, over another connection.
    pub(super) async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        let end = async { holders::end(&mut self.open().await?, &claim.key, &[id(claim)]).await };
        end.await.map_err(|failure| explain(failure, NAME, "abandon").with_key(&claim.key))?;
        Ok(Undone::MayStillLand)
    }

    pub(super) async fn open(&self) -> Result<Session, Failure> {
        Session::open(&self.server, self.request_timeout).await
    }
}
