//! The algorithm of [`Advisory`]: a lock is a number, which the server grants to one session until that one ends.
//!
//! 1. **Acquire.** Open a session, and call `pg_try_advisory_lock` with a hash of the name. A waiter repeats the call.
//! 2. **Renew.** Ask the server whether the claim still holds the lock. The lock has no ttl, so nothing changes.
//! 3. **Release.** Call `pg_advisory_unlock` in the same session, and close it.
//!
//! No session serves a second claim. Its address may lead to another server by then, and a forced release of the first
//! lock may still end it.
//!
//! Source: "Advisory Locks", in the chapter "Explicit Locking" of PostgreSQL's documentation.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{Claim, Grant, Renew, Renewal, Stop, Undone};
use lock_core::{Effect, Error, ErrorKind, Moment, Release, Result};
use tokio::sync::Mutex;

use super::session::Session;
use super::{Advisory, NAME, holders};
use crate::error::{Failure, explain};
use crate::wire::login::Server;
use crate::wire::row::id;

/// How often a waiter tries again.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The session locks of one server.
pub(super) struct SessionLocks {
    pub(super) server: Server,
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

    /// Keeps the session in `kept` if the lock is busy. After a failure it may hold the lock, so it is closed.
    pub(super) async fn attempt(&self, claim: &Claim, kept: &mut Option<Session>) -> Result<Option<Grant>> {
        let checked = Advisory::GUARANTEES.round_ttl(claim.lease.ttl(), NAME, "acquire");
        checked.map_err(|error| error.with_key(&claim.key))?;
        let explain = |failure| explain(failure, NAME, "acquire").with_key(&claim.key);
        let mut session = match kept.take() {
            Some(session) => session,
            None => Session::open(&self.server).await.map_err(explain)?,
        };
        // The server grants a lock again to the session that has it, and a pooler may give us that session. So undo the
        // first call, and look whether a hold is left. Only a grant then costs a reading of all locks.
        // The session has the name of the claim exactly while it holds its lock.
        let acquire = format!(
            "/* hasp acquire */ SELECT CASE WHEN NOT pg_try_advisory_lock({number}) THEN false \
             WHEN NOT pg_advisory_unlock({number}) THEN false \
             WHEN EXISTS (SELECT FROM {entries} AND pid = pg_backend_pid()) THEN false \
             WHEN pg_try_advisory_lock({number}) THEN set_config('application_name', '{id}', false) IS NOT NULL \
             ELSE false END",
            number = holders::number(&claim.key),
            entries = holders::entries(&claim.key),
            id = id(claim),
        );
        let sent_at = Moment::now();
        if !session.ask(&acquire).await.map_err(explain)? {
            *kept = Some(session);
            return Ok(None);
        }
        let holder = Arc::new(Holder(Mutex::new(Some(session))));
        Ok(Some(Grant::new(claim.clone(), sent_at, claim.lease.ttl()).with_state(holder)))
    }

    pub(super) async fn renew(&self, renew: &Renew<'_>) -> Result<Renewal> {
        let (key, sent_at) = (&renew.grant.claim.key, Moment::now());
        Advisory::GUARANTEES.round_ttl(renew.ttl, NAME, "renew").map_err(|error| error.with_key(key))?;
        let error = match self.is_held(renew.grant).await {
            Ok(true) => return Ok(Renewal::new(sent_at, renew.ttl)),
            Ok(false) => Error::new(ErrorKind::Lost, Effect::None, NAME, "renew", "the lock has lost its session"),
            Err(failure) => explain(failure, NAME, "renew"),
        };
        Err(error.with_key(key))
    }

    /// A session that does not answer stays open, because its holder relies on the lock until the deadline.
    async fn is_held(&self, grant: &Grant) -> Result<bool, Failure> {
        let Some(holder) = Holder::of(grant) else { return Ok(false) };
        let (key, mut kept) = (&grant.claim.key, holder.0.lock().await);
        let Some(session) = kept.as_mut() else { return Ok(false) };
        let found = if session.is_driven() {
            holders::find(session, key, "renew").await
        } else {
            Ok(holders::find(&mut Session::open(&self.server).await?, key, "renew").await?)
        };
        if found.as_ref().is_err_and(Failure::is_closed) {
            *kept = None;
            return Ok(false);
        }
        Ok(found?.contains(&id(&grant.claim)))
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
            Ok(false) => Ok(Release::NotHeld),
            // The server has ended the session, and the lock with it. Without a message from the server, the release
            // may have been applied before the connection was lost.
            Err(failure) if failure.is_closed() && failure.sqlstate().is_some() => Ok(Release::NotHeld),
            Err(failure) => Err(explain(failure, NAME, "release").with_key(key)),
        }
    }

    /// Ends the session of the claim, over another connection.
    pub(super) async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        let end = async { holders::end(&mut Session::open(&self.server).await?, &claim.key, &[id(claim)]).await };
        end.await.map_err(|failure| explain(failure, NAME, "abandon").with_key(&claim.key))?;
        Ok(Undone::MayStillLand)
    }
}
