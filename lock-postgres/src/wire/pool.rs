//! The connections of one runtime, and who gets the next one.
//!
//! A request that finds no idle connection takes whichever comes first: a new one, or one that another request returns.
//! So while logins are slow or refused, the connections that work serve all requests, and renewals first.

use std::collections::VecDeque;
use std::future::pending;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use lock_core::Moment;
use lock_core::backend::timeout;
use tokio::runtime::{Handle, Id};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::sleep;

use super::client::Client;
use super::login::Profile;
use super::server::{Limits, Server};
use crate::error::{Failure, SharedFailure};

/// How long a request waits for a connection that is in use, in request limits. Each becomes free within one.
const QUEUE: u32 = 10;

/// The pause after a refused login while other connections work.
const PAUSE: Duration = Duration::from_millis(100);

/// What a connection is wanted for, in the order of priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Renewal,
    Other,
}

/// Connections that only one runtime can use, because it drives their sockets.
pub(crate) struct Pool {
    server: Arc<Server>,
    profile: Arc<Profile>,
    limits: Limits,
    runtime: Handle,
    /// A task that ends with the runtime.
    life: AbortHandle,
    state: Mutex<State>,
}

struct State {
    idle: Vec<Open>,
    /// They were idle when another connection failed, and may be as dead. They are used only if a login fails, too.
    doubted: Vec<Open>,
    /// One for each purpose.
    queues: [Queue; 2],
    /// The task that opens a connection. It outlives the request that needed it.
    login: Option<AbortHandle>,
    /// How many logins have found a primary.
    logins: u64,
}

struct Open {
    connection: Client,
    since: Moment,
    /// The number of logins when it was first in doubt. It serves only until the next one, which may have found another
    /// primary.
    doubted_at: Option<u64>,
}

impl Open {
    fn doubt(mut self, logins: u64) -> Self {
        self.doubted_at.get_or_insert(logins);
        self
    }

    fn is_replaced(&self, logins: u64) -> bool {
        self.doubted_at.is_some_and(|at| at != logins)
    }
}

struct Queue {
    /// The requests, and since when they wait.
    waiting: VecDeque<(oneshot::Sender<Result<Lent, Failure>>, Moment)>,
    /// How many connections are in use for this purpose, and how many may be.
    lent: usize,
    most: usize,
}

/// A connection in use. Dropping it returns it to the pool, or closes it if a reply may still arrive on it.
pub(crate) struct Lent {
    open: Option<Open>,
    is_reusable: bool,
    purpose: Purpose,
    pool: Arc<Pool>,
}

impl Pool {
    /// A pool for the current runtime, with up to `count` connections, and one more while a renewal runs.
    pub(crate) fn new(server: Arc<Server>, profile: Arc<Profile>, limits: Limits, count: usize) -> Self {
        let queues = [1, count].map(|most| Queue { waiting: VecDeque::new(), lent: 0, most });
        let state = Mutex::new(State { idle: Vec::new(), doubted: Vec::new(), queues, login: None, logins: 0 });
        Self {
            server,
            profile,
            limits,
            runtime: Handle::current(),
            life: tokio::spawn(pending::<()>()).abort_handle(),
            state,
        }
    }

    pub(crate) fn runtime(&self) -> Id {
        self.runtime.id()
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.life.is_finished()
    }

    /// Waits for a connection. A renewal waits only one request limit for a login, so that its holder learns why the
    /// lease is running out. Its repetition gets the connection.
    pub(crate) async fn take(self: &Arc<Self>, purpose: Purpose) -> Result<Lent, Failure> {
        let (sender, mut receiver) = oneshot::channel();
        self.state().queue(purpose).waiting.push_back((sender, Moment::now()));
        self.serve();
        if let Ok(Ok(answer)) = timeout(self.limits.request, &mut receiver).await {
            return answer;
        }
        self.state().trust_the_doubted();
        self.serve();
        let rest = match purpose {
            Purpose::Renewal if !self.state().queue(purpose).is_full() => self.server.limit.grown().unwrap_or_default(),
            _ => longest_wait(self.limits),
        };
        if let Ok(Ok(answer)) = timeout(rest, receiver).await {
            return answer;
        }
        let mut state = self.state();
        let queue = state.queue(purpose);
        Err(if queue.is_full() {
            Failure::AllInUse(queue.most)
        } else {
            Failure::SlowLogin(self.limits.request.max(rest))
        })
    }

    /// Prefers new connections to those that are idle now, because another one has failed.
    pub(crate) fn doubt_the_idle(&self) {
        let mut state = self.state();
        let (idle, logins) = (mem::take(&mut state.idle), state.logins);
        state.doubted.extend(idle.into_iter().map(|open| open.doubt(logins)));
    }

    /// Ends the idle connections.
    pub(crate) async fn log_out(&self) {
        let idle = mem::take(&mut self.state().idle);
        for open in idle {
            // After the timeout, the socket is closed all the same.
            let _ = timeout(self.limits.request, open.connection.log_out()).await;
        }
    }

    /// Takes back a connection that has answered late, because a login at a slow server takes many round trips.
    fn take_back(self: &Arc<Self>, open: Open) {
        let mut state = self.state();
        if open.is_replaced(state.logins) {
            return;
        }
        state.doubted.push(open);
        let is_overdue = |since: &Moment| since.saturating_add(self.limits.request).remaining().is_zero();
        let mut waiting = state.queues.iter().flat_map(|queue| &queue.waiting);
        if waiting.any(|(waiter, since)| !waiter.is_closed() && is_overdue(since)) {
            state.trust_the_doubted();
        }
        drop(state);
        self.serve();
    }

    /// Gives the idle connections to those who wait, and starts a login if that is not enough.
    fn serve(self: &Arc<Self>) {
        loop {
            let mut state = self.state();
            let mut purposes = [Purpose::Renewal, Purpose::Other].into_iter();
            let Some(purpose) = purposes.find(|purpose| state.queue(*purpose).wants_one()) else { return };
            let Some(open) = state.idle.pop() else {
                if state.login.as_ref().is_none_or(AbortHandle::is_finished) {
                    let (server, profile) = (Arc::clone(&self.server), Arc::clone(&self.profile));
                    let login = add_connection(Arc::downgrade(self), server, profile, self.limits);
                    state.login = Some(self.runtime.spawn(login).abort_handle());
                }
                return;
            };
            let queue = state.queue(purpose);
            let (waiter, _) = queue.waiting.pop_front().expect("it wants a connection");
            queue.lent += 1;
            drop(state);
            // If the waiter has just gone, the connection returns.
            drop(waiter.send(Ok(Lent { open: Some(open), is_reusable: true, purpose, pool: Arc::clone(self) })));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.life.abort();
        if let Some(login) = &self.state().login {
            login.abort();
        }
    }
}

/// How long a request waits for a connection after its first request limit.
pub(crate) fn longest_wait(limits: Limits) -> Duration {
    limits.request.saturating_mul(QUEUE).max(limits.connect)
}

async fn add_connection(pool: Weak<Pool>, server: Arc<Server>, profile: Arc<Profile>, limits: Limits) {
    let began = Moment::now();
    let login = server.log_in(&profile, limits).await;
    let Some(alive) = pool.upgrade() else { return };
    let must_pause = alive.state().note_login(login, began);
    if must_pause {
        alive.serve();
        drop(alive);
        sleep(PAUSE).await;
    }
    let Some(pool) = pool.upgrade() else { return };
    pool.state().login = None;
    pool.serve();
}

impl State {
    fn queue(&mut self, purpose: Purpose) -> &mut Queue {
        &mut self.queues[purpose as usize]
    }

    fn trust_the_doubted(&mut self) {
        self.idle.append(&mut self.doubted);
    }

    /// A login has found a primary, which may not be theirs.
    fn drop_the_doubted(&mut self) {
        self.logins += 1;
        self.doubted.clear();
        self.idle.retain(|open| !open.is_replaced(self.logins));
    }

    /// Returns whether the login has failed, and other connections will serve those who wait.
    fn note_login(&mut self, login: Result<Client, Failure>, began: Moment) -> bool {
        let failure = match login {
            Ok(connection) => {
                self.drop_the_doubted();
                self.idle.push(Open { connection, since: Moment::now(), doubted_at: None });
                return false;
            }
            Err(failure) => failure,
        };
        if matches!(failure, Failure::TwoPrimaries | Failure::UnknownRole(..)) {
            self.drop_the_doubted();
        }
        self.trust_the_doubted();
        if !self.idle.is_empty() || self.queues.iter().any(|queue| queue.lent > 0) {
            return true;
        }
        // The server may have recovered before a later request came, so that one gets another login.
        let waiting = self.queues.iter_mut().flat_map(|queue| {
            let earlier = queue.waiting.partition_point(|(_, since)| *since <= began);
            queue.waiting.drain(..earlier).map(|(waiter, _)| waiter)
        });
        let mut waiting = Vec::from_iter(waiting.filter(|waiter| !waiter.is_closed()));
        if waiting.len() > 1 {
            let failure = SharedFailure::from(failure);
            for waiter in waiting {
                drop(waiter.send(Err(Failure::Shared(failure.clone()))));
            }
        } else if let Some(only) = waiting.pop() {
            drop(only.send(Err(failure)));
        }
        false
    }
}

impl Queue {
    fn is_full(&self) -> bool {
        self.lent >= self.most
    }

    /// Whether the first waiter may have a connection now.
    fn wants_one(&mut self) -> bool {
        while self.waiting.front().is_some_and(|(waiter, _)| waiter.is_closed()) {
            self.waiting.pop_front();
        }
        !self.waiting.is_empty() && !self.is_full()
    }
}

impl Lent {
    /// The connection, for a request. It is closed afterwards, unless [`keep`](Self::keep) is called.
    pub(crate) fn for_request(&mut self) -> &mut Client {
        self.is_reusable = false;
        &mut self.open.as_mut().expect("no request follows a timeout").connection
    }

    /// The request has been answered, and the connection can serve the next one.
    pub(crate) const fn keep(&mut self) {
        self.is_reusable = true;
    }

    /// The request has timed out after `waited`. If its reply arrives after all, the connection may serve again.
    pub(crate) fn await_late_reply(&mut self, waited: Duration) {
        let Some(open) = self.open.take() else { return };
        let (mut open, pool) = (open.doubt(self.pool.state().logins), Arc::downgrade(&self.pool));
        let since = Moment::now();
        self.pool.server.limit.await_late_reply(waited, async move {
            match (open.connection.catch_up().await, pool.upgrade()) {
                (Ok(()), Some(pool)) => {
                    // Before a request gets the connection.
                    pool.server.limit.note_delay(waited + Moment::now().saturating_duration_since(since));
                    pool.take_back(open);
                    true
                }
                (answer, _) => answer.is_err_and(|error| Failure::Request(error).keeps_connection()),
            }
        });
    }

    pub(crate) fn was_open_before(&self, moment: Moment) -> bool {
        self.open.as_ref().is_some_and(|open| open.since <= moment)
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        let mut state = self.pool.state();
        let open = self.open.take_if(|open| self.is_reusable && !open.is_replaced(state.logins));
        state.queue(self.purpose).lent -= 1;
        state.idle.extend(open);
        drop(state);
        self.pool.serve();
    }
}
