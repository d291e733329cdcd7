//! The two tasks of every session. One follows its connections, and the other sends its heartbeats.

use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use lock_core::Moment;
use lock_core::backend::timeout;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep};
use zookeeper_client::{Error as ClientError, SessionState, StateWatcher};

use super::Session;
use crate::ZooKeeperOptions;
use crate::error::{Failure, is_server_fault};
use crate::sessions::vote::{Approval, PAUSE, Verdict, Vote};

/// Forwards the states of a client. The client's own watcher does not work with many waiters: if more than 32 wait for
/// a change and one of them is dropped, it writes to freed memory (asyncs-sync 0.4.0).
pub(super) async fn forward_states(
    session: Weak<Session>,
    mut watcher: StateWatcher,
    states: watch::Sender<SessionState>,
    options: ZooKeeperOptions,
) {
    loop {
        let mut state = watcher.changed().await;
        if state == SessionState::Expired
            && let Some(session) = session.upgrade()
            && let Some(resumed) = session.resume().await
        {
            watcher = resumed;
            state = watcher.state();
        }
        if state == SessionState::SyncConnected {
            let mut next = watcher.clone();
            tokio::select! {
                _ = next.changed() => continue,
                voted = approve(&session, &watcher, &options) => state = voted,
            }
        }
        if states.send(state).is_err() || state.is_terminated() {
            return;
        }
    }
}

/// Lets the servers vote on a new connection until they decide, and returns the state of the session.
async fn approve(session: &Weak<Session>, connection: &StateWatcher, options: &ZooKeeperOptions) -> SessionState {
    let mut pause = PAUSE;
    while let Some(session) = session.upgrade().filter(|session| session.dialer.servers.are_several()) {
        let Some(client) = session.usage().client.as_ref().map(Arc::clone) else { break };
        let digest_count = session.present_digests();
        // A vote takes several round trips.
        let limit = options.connect_limit.saturating_add(session.dialer.request_timeout.grown().unwrap_or_default());
        match timeout(limit, Vote::repeat(&session.dialer, options, &client)).await {
            Ok(Ok(Verdict::Accepted)) => {
                session.usage().approval = Approval::new(&session.dialer, connection);
                break;
            }
            // If the password has changed meanwhile, vote again: the servers may have disagreed only because the vote's
            // sessions had other permissions than this session.
            Ok(Ok(Verdict::Outvoted)) if session.present_digests() == digest_count => {
                tracing::warn!("a session is given up, because its server has left the ZooKeeper ensemble");
                session.note_end(ClientError::SessionExpired);
                session.usage().client = None;
                return SessionState::Expired;
            }
            Ok(Err(error)) if is_server_fault(&error) => session.note_fault(),
            vote => tracing::debug!(?session, ?vote, "the servers have not decided on a new connection"),
        }
        drop((client, session));
        sleep(pause).await;
        pause = options.request_limit.min(pause * 2);
    }
    SessionState::SyncConnected
}

/// Monitors a session for as long as it is referenced: notes its end, and sends heartbeats, because a later request
/// proves less after a silence (see [`Proofs`](super::Proofs)). The client's own pings would be enough, but the client
/// does not report them.
pub(super) async fn monitor(session: Weak<Session>, mut states: watch::Receiver<SessionState>, every: Duration) {
    let mut heartbeats = interval(every.max(Duration::from_millis(1)));
    heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ended_with_the_last_state = states.changed() => {}
            _ = heartbeats.tick() => {}
        }
        let state = *states.borrow_and_update();
        let Some(session) = session.upgrade() else { return };
        *session.last_run.lock().unwrap_or_else(PoisonError::into_inner) = Moment::now();
        match state {
            SessionState::SyncConnected | SessionState::ConnectedReadOnly => {
                if let Err(failure) = session.despite_blocked_worker(heartbeat(&session)).await {
                    tracing::debug!(?session, error = ?failure, "a session's heartbeat was not answered");
                }
            }
            SessionState::Disconnected => {}
            SessionState::Expired => return drop(session.note_end(ClientError::SessionExpired)),
            SessionState::AuthFailed => return drop(session.note_end(ClientError::AuthFailed)),
            SessionState::Closed => return drop(session.note_end(ClientError::ClientClosed)),
        }
    }
}

async fn heartbeat(session: &Session) -> Result<(), Failure> {
    let call = session.long_call().await?;
    // Not a write, so that an idle session causes no disk writes.
    call.reply(call.client().sync("/")).await?;
    session.dialer.request_timeout.note_delay(Moment::now().saturating_duration_since(call.sent_at));
    Ok(())
}
