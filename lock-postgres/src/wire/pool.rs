//! The connection pool of one runtime.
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
use super::server::{Server, Timeouts};
use crate::error::{Failure, SharedFailure};

/// How many request timeouts a request waits for a busy connection. Each request ahead of it takes at most one.
const QUEUE_TIMEOUT_FACTOR: u32 = 10;

/// The pause after a refused login while other connections work.
const LOGIN_RETRY_DELAY: Duration = Duration::from_millis(100);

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
    timeouts: Timeouts,
    runtime: Handle,
    /// An idle task that ends when the runtime shuts down.
    runtime_probe: AbortHandle,
    state: Mutex<State>,
}

struct State {
    idle: Vec<Open>,
    /// Connections that answered late, or were idle when another failed. They are used only if a login fails or is
    /// slow.
    suspects: Vec<Open>,
    renewals: Queue,
    others: Queue,
    /// The task that opens a connection. It outlives the request that needed it.
    login: Option<AbortHandle>,
    /// How many logins have found a primary.
    logins: u64,
}

struct Open {
    connection: Client,
    since: Moment,
    /// The value of `State::logins` when the connection first became suspect. The connection is closed after the next
    /// successful login, which may have found another primary.
    suspect_since: Option<u64>,
}

impl Open {
    fn into_suspect(mut self, logins: u64) -> Self {
        self.suspect_since.get_or_insert(logins);
        self
    }

    fn is_replaced(&self, logins: u64) -> bool {
        self.suspect_since.is_some_and(|at| at != logins)
    }
}

/// The requests of one purpose.
struct Queue {
    waiting: VecDeque<Waiting>,
    /// How many connections are in use for this purpose, and how many may be.
    in_use: usize,
    capacity: usize,
}

/// A request that waits for a connection.
struct Waiting {
    caller: oneshot::Sender<Result<Checkout, Failure>>,
    since: Moment,
}

/// A connection in use. Dropping it returns it to the pool, or closes it if a reply may still arrive on it.
pub(crate) struct Checkout {
    open: Option<Open>,
    is_reusable: bool,
    purpose: Purpose,
    pool: Arc<Pool>,
}

impl Pool {
    /// A pool for the current runtime, with up to `count` connections, and one more while a renewal runs.
    pub(crate) fn new(server: Arc<Server>, profile: Arc<Profile>, timeouts: Timeouts, count: usize) -> Self {
        let with_capacity = |capacity| Queue { waiting: VecDeque::new(), in_use: 0, capacity };
        let state = Mutex::new(State {
            idle: Vec::new(),
            suspects: Vec::new(),
            renewals: with_capacity(1),
            others: with_capacity(count),
            login: None,
            logins: 0,
        });
        Self {
            server,
            profile,
            timeouts,
            runtime: Handle::current(),
            runtime_probe: tokio::spawn(pending::<()>()).abort_handle(),
            state,
        }
    }

    pub(crate) fn runtime(&self) -> Id {
        self.runtime.id()
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.runtime_probe.is_finished()
    }

    /// Waits for a connection. A renewal gives up on a slow login early, so that its holder learns why the lease is
    /// running out. The login continues, and the next renewal gets the connection.
    pub(crate) async fn take(self: &Arc<Self>, purpose: Purpose) -> Result<Checkout, Failure> {
        let (caller, mut receiver) = oneshot::channel();
        self.state().queue(purpose).waiting.push_back(Waiting { caller, since: Moment::now() });
        self.serve();
        if let Ok(Ok(answer)) = timeout(self.timeouts.request, &mut receiver).await {
            return answer;
        }
        self.state().reuse_suspects();
        self.serve();
        let rest = match purpose {
            Purpose::Renewal if !self.state().queue(purpose).is_full() => {
                self.server.adaptive_timeout.grown().unwrap_or_default()
            }
            _ => longest_wait(self.timeouts),
        };
        if let Ok(Ok(answer)) = timeout(rest, receiver).await {
            return answer;
        }
        let mut state = self.state();
        let queue = state.queue(purpose);
        Err(if queue.is_full() {
            Failure::AllInUse { connections: queue.capacity }
        } else {
            Failure::SlowLogin(self.timeouts.request.max(rest))
        })
    }

    /// Marks the idle connections as suspect after another has failed, so that new connections are preferred.
    pub(crate) fn suspect_idle(&self) {
        let mut state = self.state();
        let idle = mem::take(&mut state.idle);
        let logins = state.logins;
        state.suspects.extend(idle.into_iter().map(|open| open.into_suspect(logins)));
    }

    /// Ends the idle connections.
    pub(crate) async fn log_out(&self) {
        let idle = mem::take(&mut self.state().idle);
        for open in idle {
            // After a timeout, dropping the connection closes its socket anyway.
            let _ = timeout(self.timeouts.request, open.connection.log_out()).await;
        }
    }

    /// Takes back a connection that has answered late, because a login at a slow server takes many round trips.
    fn take_back(self: &Arc<Self>, open: Open) {
        let mut state = self.state();
        if open.is_replaced(state.logins) {
            return;
        }
        state.suspects.push(open);
        let is_overdue = |since: &Moment| since.saturating_add(self.timeouts.request).remaining().is_zero();
        let mut waiting = state.renewals.waiting.iter().chain(&state.others.waiting);
        if waiting.any(|Waiting { caller, since }| !caller.is_closed() && is_overdue(since)) {
            state.reuse_suspects();
        }
        drop(state);
        self.serve();
    }

    /// Gives the idle connections to waiting requests, and starts a login if there are too few.
    fn serve(self: &Arc<Self>) {
        loop {
            let mut state = self.state();
            let mut purposes = [Purpose::Renewal, Purpose::Other].into_iter();
            let Some(purpose) = purposes.find(|purpose| state.queue(*purpose).can_serve_next()) else { return };
            let Some(open) = state.idle.pop() else {
                if state.login.as_ref().is_none_or(AbortHandle::is_finished) {
                    let server = Arc::clone(&self.server);
                    let profile = Arc::clone(&self.profile);
                    let login = add_connection(Arc::downgrade(self), server, profile, self.timeouts);
                    state.login = Some(self.runtime.spawn(login).abort_handle());
                }
                return;
            };
            let queue = state.queue(purpose);
            let Waiting { caller, .. } = queue.waiting.pop_front().expect("it wants a connection");
            queue.in_use += 1;
            drop(state);
            // If the request has just been cancelled, dropping the connection returns it to the pool.
            drop(caller.send(Ok(Checkout { open: Some(open), is_reusable: true, purpose, pool: Arc::clone(self) })));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.runtime_probe.abort();
        if let Some(login) = &self.state().login {
            login.abort();
        }
    }
}

/// How much longer a request waits for a connection after one request timeout has passed.
pub(crate) fn longest_wait(timeouts: Timeouts) -> Duration {
    timeouts.request.saturating_mul(QUEUE_TIMEOUT_FACTOR).max(timeouts.connect)
}

async fn add_connection(pool: Weak<Pool>, server: Arc<Server>, profile: Arc<Profile>, timeouts: Timeouts) {
    let began = Moment::now();
    let login = server.log_in(&profile, timeouts).await;
    let Some(alive) = pool.upgrade() else { return };
    let must_pause = alive.state().note_login(login, began);
    if must_pause {
        alive.serve();
        drop(alive);
        sleep(LOGIN_RETRY_DELAY).await;
    }
    let Some(pool) = pool.upgrade() else { return };
    pool.state().login = None;
    pool.serve();
}

impl State {
    fn queue(&mut self, purpose: Purpose) -> &mut Queue {
        match purpose {
            Purpose::Renewal => &mut self.renewals,
            Purpose::Other => &mut self.others,
        }
    }

    fn reuse_suspects(&mut self) {
        self.idle.append(&mut self.suspects);
    }

    /// Closes the suspect connections after a login has found a primary, because they may lead to a different server.
    fn close_suspects(&mut self) {
        self.logins += 1;
        self.suspects.clear();
        self.idle.retain(|open| !open.is_replaced(self.logins));
    }

    /// Records a login's result. Returns `true` if it has failed, but other connections can serve the waiting requests.
    fn note_login(&mut self, login: Result<Client, Failure>, began: Moment) -> bool {
        let failure = match login {
            Ok(connection) => {
                self.close_suspects();
                self.idle.push(Open { connection, since: Moment::now(), suspect_since: None });
                return false;
            }
            Err(failure) => failure,
        };
        if matches!(failure, Failure::TwoPrimaries | Failure::UnknownRole { .. }) {
            self.close_suspects();
        }
        self.reuse_suspects();
        if !self.idle.is_empty() || self.renewals.in_use > 0 || self.others.in_use > 0 {
            return true;
        }
        // Fail only the requests that are older than this login. The server may have recovered for the later ones.
        let waiting = [&mut self.renewals, &mut self.others].into_iter().flat_map(|queue| {
            let earlier = queue.waiting.partition_point(|request| request.since <= began);
            queue.waiting.drain(..earlier).map(|request| request.caller)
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
        self.in_use >= self.capacity
    }

    /// Whether the first waiter may have a connection now.
    fn can_serve_next(&mut self) -> bool {
        while self.waiting.front().is_some_and(|request| request.caller.is_closed()) {
            self.waiting.pop_front();
        }
        !self.waiting.is_empty() && !self.is_full()
    }
}

impl Checkout {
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
        let mut open = open.into_suspect(self.pool.state().logins);
        let pool = Arc::downgrade(&self.pool);
        let since = Moment::now();
        self.pool.server.adaptive_timeout.await_late_reply(waited, async move {
            match (open.connection.catch_up().await, pool.upgrade()) {
                (Ok(()), Some(pool)) => {
                    // Let the request timeout grow before another request gets this connection.
                    pool.server.adaptive_timeout.note_delay(waited + Moment::now().saturating_duration_since(since));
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

impl Drop for Checkout {
    fn drop(&mut self) {
        let mut state = self.pool.state();
        let open = self.open.take_if(|open| self.is_reusable && !open.is_replaced(state.logins));
        state.queue(self.purpose).in_use -= 1;
        state.idle.extend(open);
        drop(state);
        self.pool.serve();
    }
}
