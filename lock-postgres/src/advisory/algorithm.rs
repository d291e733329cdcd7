//! The algorithm of [`Advisory`]: a lock is a number, which the server grants to one session until that one ends.
//!
//! 1. **Acquire.** Call `pg_try_advisory_lock` with a hash of the name. The session must hold no other lock, because
//!    the server grants a lock again to the session that has it. A waiter repeats this step.
//! 2. **Renew.** Send nothing: the lock has no ttl. So the holder does not learn that its session has ended.
//! 3. **Release.** Call `pg_advisory_unlock` in the same session.
//!
//! Source: "Advisory Locks", in the chapter "Explicit Locking" of PostgreSQL's documentation.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{Claim, Grant, Renew, Renewal, Stop, Undone};
use lock_core::{Moment, Release, Result};
use tokio::sync::Mutex;

use super::sessions::{Session, Sessions};
use super::{Advisory, NAME};
use crate::error::{Failure, explain};
use crate::wire::row::id;

/// How often a waiter tries again.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The session locks of one server.
pub(super) struct SessionLocks {
    pub(super) sessions: Sessions,
}

/// The session that holds a lock, until its release. The server frees the lock when the session ends.
struct Holder(Mutex<Option<Session>>);

impl SessionLocks {
    pub(super) async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        const BUSY: Attempt = Attempt::Busy { remaining: None };

        wait::poll(stop, POLL_INTERVAL, || async { Ok(self.try_acquire(claim).await?.map_or(BUSY, Attempt::Granted)) })
            .await
    }

    pub(super) async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        let checked = Advisory::GUARANTEES.round_ttl(claim.lease.ttl(), NAME, "acquire");
        checked.map_err(|error| error.with_key(&claim.key))?;
        let granted = self.attempt_in_any_session(claim).await;
        granted.map_err(|failure| explain(failure, NAME, "acquire").with_key(&claim.key))
    }

    /// Tries in an idle session, and in a new one if there is none, or if the server has closed it.
    async fn attempt_in_any_session(&self, claim: &Claim) -> Result<Option<Grant>, Failure> {
        let on_a_new_one = async || self.attempt_in(self.sessions.open().await?, claim).await;
        let Some(session) = self.sessions.take() else { return on_a_new_one().await };
        let failure = match self.attempt_in(session, claim).await {
            Err(failure) => failure,
            answered => return answered,
        };
        // The others may be as dead as this one.
        self.sessions.clear();
        if !failure.is_closed() {
            return Err(failure);
        }
        // Without a last message from the server, the first session may still exist, and may be the holder.
        let has_ended = failure.sqlstate().is_some();
        match on_a_new_one().await {
            Ok(None) | Err(_) if !has_ended => Err(failure),
            answer => answer,
        }
    }

    /// After a failure the session may hold the lock, so it is closed.
    async fn attempt_in(&self, mut session: Session, claim: &Claim) -> Result<Option<Grant>, Failure> {
        // The session has the name of the claim exactly while it holds its lock. `abandon` ends the sessions with that
        // name, and must not hit a later claim.
        let acquire = format!(
            "/* hasp acquire */ SELECT CASE WHEN pg_try_advisory_lock(hashtextextended($1, 0)) \
             THEN set_config('application_name', '{}', false) IS NOT NULL ELSE false END",
            id(claim)
        );
        let sent_at = Moment::now();
        if !session.ask(&acquire, &claim.key).await? {
            self.sessions.put(session);
            return Ok(None);
        }
        let holder = Arc::new(Holder(Mutex::new(Some(session))));
        Ok(Some(Grant::new(claim.clone(), sent_at, claim.lease.ttl()).with_state(holder)))
    }

    pub(super) fn renew(batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let renewal = |renew: &Renew<'_>| {
            let checked = Advisory::GUARANTEES.round_ttl(renew.ttl, NAME, "renew");
            checked.map_err(|error| error.with_key(&renew.grant.claim.key))?;
            Ok(Renewal::new(Moment::now(), renew.ttl))
        };
        batch.iter().map(renewal).collect()
    }

    pub(super) async fn release(&self, grant: &Grant) -> Result<Release> {
        let key = &grant.claim.key;
        let holder = grant.state.as_ref().and_then(|state| state.downcast_ref::<Holder>());
        let Some(holder) = holder else { return Ok(Release::NotHeld) };
        let Some(mut session) = holder.0.lock().await.take() else { return Ok(Release::NotHeld) };
        let release = "/* hasp release */ SELECT pg_advisory_unlock(hashtextextended($1, 0)), \
                       set_config('application_name', 'hasp', false)";
        match session.ask(release, key).await {
            Ok(true) => {
                self.sessions.put(session);
                Ok(Release::Released)
            }
            Ok(false) => Ok(Release::NotHeld),
            // The server has ended the session, and the lock with it. Without a message from the server, the release
            // may have been applied before the connection was lost.
            Err(failure) if failure.is_closed() && failure.sqlstate().is_some() => Ok(Release::NotHeld),
            Err(failure) => Err(explain(failure, NAME, "release").with_key(key)),
        }
    }

    /// Ends the session of the claim, over another connection.
    pub(super) async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        let end = "SELECT pg_terminate_backend(pid, 500) FROM pg_stat_activity WHERE application_name = $1";
        self.sessions.read(end, &id(claim), "abandon").await.map_err(|error| error.with_key(&claim.key))?;
        Ok(Undone::MayStillLand)
    }
}
