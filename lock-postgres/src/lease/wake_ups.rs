//! Wakes waiters with the notifications that releases send (LISTEN and NOTIFY).
//!
//! The channel is `hasp_waiter`. A notification names the first two waiters: `<claim>[,<claim>] <key>`.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::backend::wait::{self, Signal, WakeSource};
use lock_core::{LockKey, Moment};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::NAME;
use crate::error::{Failure, explain};
use crate::wire::client::Client;
use crate::wire::login::Profile;
use crate::wire::row::NO_TICKET;
use crate::wire::server::{Server, Timeouts};

/// How long the connection is kept without a waiter, because a client that competes for a lock soon waits again.
const LINGER: Duration = Duration::from_secs(10);

/// The pause before the client connects again. After each failure it is four times as long, up to
/// [`wait::PROOF_INTERVAL`], because the server may be overloaded.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// A queue entry lasts for the ttl of its claim, within these bounds. A waiter that dies can delay the others for that
/// long. The SQL files repeat these numbers.
pub(super) const LONGEST_ENTRY: Duration = Duration::from_secs(20);
const SHORTEST_ENTRY: Duration = Duration::from_secs(2);

/// How soon a waiter must retry to keep its queue entry alive. Two retries fit into the life of an entry.
pub(super) fn heartbeat(ttl: Duration) -> Duration {
    ttl.clamp(SHORTEST_ENTRY, LONGEST_ENTRY) * 2 / 5
}

/// One connection that receives the notifications for all waiters of this client.
#[derive(Clone)]
pub(crate) struct WakeUps(Arc<Shared>);

struct Shared {
    server: Arc<Server>,
    channel: String,
    timeouts: Timeouts,
    /// Reports whether the connection is alive, and wakes all waiters when it is lost and restored.
    connection: Signal,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    waiters: HashMap<LockKey, Vec<Arc<Notifier>>>,
    listener: Option<Listener>,
}

/// The task that keeps the connection.
struct Listener {
    task: JoinHandle<()>,
    /// When it was started, or last tried to connect.
    seen_at: Moment,
}

struct Notifier {
    claim: String,
    /// A release has woken this waiter.
    woken: Notify,
    /// A release has woken the waiter before this one.
    is_next: Notify,
}

/// A claim that waits. It stops listening when this is dropped.
pub(crate) struct Waiter {
    key: LockKey,
    notifier: Arc<Notifier>,
    wake_ups: WakeUps,
    ticket: AtomicI64,
}

impl WakeUps {
    pub(crate) fn new(server: Arc<Server>, channel: String, timeouts: Timeouts) -> Self {
        let connection = Signal::new();
        Self(Arc::new(Shared { server, channel, timeouts, connection, state: Mutex::default() }))
    }

    pub(crate) fn wait_for(&self, key: &LockKey, claim: &str) -> Waiter {
        let notifier = Arc::new(Notifier { claim: claim.to_owned(), woken: Notify::new(), is_next: Notify::new() });
        self.0.state().waiters.entry(key.clone()).or_default().push(Arc::clone(&notifier));
        Waiter { key: key.clone(), notifier, wake_ups: self.clone(), ticket: AtomicI64::new(NO_TICKET) }
    }

    /// Ends the connection if nobody waits.
    pub(crate) fn close(&self) {
        let mut state = self.0.state();
        if state.waiters.is_empty()
            && let Some(listener) = state.listener.take()
        {
            listener.task.abort();
        }
    }

    /// Starts the listener if there is none, or if it has stopped with its runtime.
    fn keep_listening(&self) {
        let mut state = self.0.state();
        let is_alive = |listener: &Listener| {
            let age = Moment::now().saturating_duration_since(listener.seen_at);
            let is_new = age < wait::PROOF_INTERVAL.saturating_add(self.0.timeouts.connect);
            !listener.task.is_finished() && (is_new || self.0.connection.is_proven())
        };
        if state.listener.as_ref().is_some_and(is_alive) {
            return;
        }
        let task = tokio::spawn(listen(Arc::clone(&self.0)));
        if let Some(stopped) = state.listener.replace(Listener { task, seen_at: Moment::now() }) {
            stopped.task.abort();
        }
    }
}

impl Waiter {
    /// Its place in the queue, or [`NO_TICKET`] before it has one.
    pub(crate) fn ticket(&self) -> i64 {
        self.ticket.load(Ordering::Relaxed)
    }

    /// Stores the ticket, starts the listener if necessary, and returns whether it is already connected. Call it
    /// whenever the lock is busy. A listener wakes all waiters when it connects, in case they have missed a release.
    pub(crate) fn listen(&self, ticket: i64) -> bool {
        self.ticket.store(ticket, Ordering::Relaxed);
        self.wake_ups.keep_listening();
        self.wake_ups.0.connection.is_proven()
    }
}

impl WakeSource for Waiter {
    /// A release wakes the first waiter, which may have stopped. So the second waiter wakes too, after [`wait::FLOOR`].
    /// Each further release that names it as second shows that the queue is moving, and restarts this delay.
    fn woken(&self) -> impl Future<Output = ()> + Send {
        let notifier = &self.notifier;
        let connection = &self.wake_ups.0.connection;
        let woken = notifier.woken.notified();
        let restored = connection.woken();
        let is_next = notifier.is_next.notified();
        async move {
            let the_first_may_have_stopped = async {
                is_next.await;
                while timeout(wait::FLOOR, notifier.is_next.notified()).await.is_ok() {}
            };
            tokio::select! {
                () = woken => {}
                () = restored => {}
                () = the_first_may_have_stopped => {}
            }
        }
    }

    fn proven_until(&self) -> Option<Moment> {
        self.wake_ups.0.connection.proven_until()
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut state = self.wake_ups.0.state();
        if let Some(waiters) = state.waiters.get_mut(&self.key) {
            waiters.retain(|notifier| !Arc::ptr_eq(notifier, &self.notifier));
            if waiters.is_empty() {
                state.waiters.remove(&self.key);
            }
        }
    }
}

async fn listen(shared: Arc<Shared>) {
    let mut pause = RECONNECT_DELAY;
    while let Err(failure) = shared.receive().await {
        let error = explain(failure, NAME, "listen");
        tracing::debug!(%error, "the connection for wake-ups is lost; waiters poll until it is restored");
        if shared.connection.is_proven() {
            shared.connection.doubt();
            pause = RECONNECT_DELAY;
        }
        if !shared.is_needed() {
            return;
        }
        sleep(pause).await;
        pause = (pause * 4).min(wait::PROOF_INTERVAL);
        if !shared.is_needed() {
            return;
        }
    }
}

impl Shared {
    /// Connects, and delivers notifications until nobody has waited for [`LINGER`].
    async fn receive(&self) -> Result<(), Failure> {
        let profile = Profile { listens: true, ..Profile::default() };
        let mut listener = self.server.log_in_once(&profile, self.timeouts).await?;
        let mut sent_at = Moment::now();
        self.send(&mut listener, &format!("LISTEN \"{}\"", self.channel)).await?;
        self.connection.prove(sent_at, self.current_timeout());
        self.connection.wake();

        let mut unused_since = Moment::now();
        loop {
            let next_proof = sent_at.saturating_add(wait::PROOF_INTERVAL);
            match timeout(next_proof.remaining(), listener.message()).await {
                Ok(message) => self.deliver(&message?),
                Err(_elapsed) => {
                    sent_at = Moment::now();
                    // The answer to an empty query proves that the connection is alive.
                    self.send(&mut listener, "").await?;
                    self.connection.prove(sent_at, self.current_timeout());
                }
            }
            let mut state = self.state();
            if !state.waiters.is_empty() {
                unused_since = Moment::now();
            } else if Moment::now().saturating_duration_since(unused_since) > LINGER {
                // The mutex is still held, so any new waiter sees that it must start a listener.
                state.listener = None;
                return Ok(());
            }
        }
    }

    /// Returns whether a disconnected listener must reconnect, and records that its task is still running. A listener
    /// that stops calling this is replaced, because its runtime may no longer be running.
    fn is_needed(&self) -> bool {
        let mut state = self.state();
        if state.waiters.is_empty() {
            // The mutex is still held, so any new waiter sees that it must start a listener.
            state.listener = None;
        } else if let Some(listener) = &mut state.listener {
            listener.seen_at = Moment::now();
        }
        !state.waiters.is_empty()
    }

    async fn send(&self, listener: &mut Client, sql: &str) -> Result<(), Failure> {
        let answer = self.server.adaptive_timeout.timeout(self.timeouts.request, listener.text(sql)).await;
        answer.map_err(Failure::Timeout)?.map(drop).map_err(Failure::Request)
    }

    fn current_timeout(&self) -> Duration {
        self.server.adaptive_timeout.grown().unwrap_or(self.timeouts.request)
    }

    fn deliver(&self, message: &str) {
        let Some(Message { first, second, key }) = read_message(message) else { return };
        for notifier in self.state().waiters.get(key).into_iter().flatten() {
            if notifier.claim == first {
                notifier.woken.notify_waiters();
            } else if notifier.claim == second {
                notifier.is_next.notify_waiters();
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A notification of a release.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Message<'a> {
    /// The claim of the first waiter.
    pub(crate) first: &'a str,
    /// The claim of the second waiter. It is empty if only one waits.
    pub(crate) second: &'a str,
    pub(crate) key: &'a str,
}

pub(crate) fn read_message(message: &str) -> Option<Message<'_>> {
    let (claims, key) = message.split_once(' ')?;
    let (first, second) = claims.split_once(',').unwrap_or((claims, ""));
    Some(Message { first, second, key })
}
