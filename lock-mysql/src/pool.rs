//! The connections, and the rules by which a request gets one (DESIGN.md, "The rules of a connection").
//!
//! The pool of sqlx would add a ping to each request, give up a login together with its request, and close a
//! connection whose reply is late.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, mem};

use futures_util::future::join_all;
use lock_core::backend::{RequestLimit, timeout};
use lock_core::{Effect, Moment};
use tokio::sync::oneshot;

use crate::MySqlOptions;
use crate::connection::{Answer, Connection, Reply};
use crate::error::{Cause, Failure};
use crate::server::{Server, Session};

/// How many working connections a client has at most. They are opened on demand.
const CONNECTIONS: usize = 5;

/// For this long after a timeout or a failed login, a client opens a connection only if it has none that works. So
/// the clients do not flood a server that is stalled or full.
const RESTRAINT: Duration = Duration::from_secs(3);

/// If many connections have fallen silent since the last commit, a client does not log in for this long after each
/// further one, except to save a lock. A server whose commits hang accepts logins, and keeps each session even if its
/// client closes it.
const PAUSE: Duration = Duration::from_secs(10);

/// How long a connection whose request has timed out stays open, in case it answers after all.
const LONGEST_SILENCE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    Read,
    Write,
    /// A part of a renewal. It goes before all other requests, so that a crowd of them costs no held lock.
    Renewal {
        /// The earliest deadline among its locks, if all are known.
        deadline: Option<Moment>,
    },
}

impl Request {
    /// How many silent connections there may be before this request pauses.
    fn tolerated_silent(self) -> usize {
        /// A holder may stop this long before its deadline, as `hasp run` does by default.
        const GRACE: Duration = Duration::from_secs(10);

        match self {
            Self::Read | Self::Write => CONNECTIONS,
            // The other requests pause first, so that a held lock can still follow a failover at once.
            Self::Renewal { deadline: Some(deadline) } if deadline.remaining() > PAUSE + GRACE => 2 * CONNECTIONS,
            Self::Renewal { .. } => usize::MAX,
        }
    }
}

pub(crate) struct Pool {
    pub(crate) server: Server,
    pub(crate) limit: RequestLimit,
    usual_limit: Duration,
    /// Each grant has a clone, so the number of references shows whether a lock may need the connections.
    users: Arc<()>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    idle: Vec<Connection>,
    waiting_renewals: VecDeque<Waiter>,
    waiting_others: VecDeque<Waiter>,
    /// Each connection and each login has a clone, so the number of references counts them.
    places: Arc<()>,
    /// How often the pool has [started again](Pool::start_again).
    epoch: u64,
    successes: u64,
    restrained_until: Option<Moment>,
    /// Each connection whose request has timed out since the last commit has a clone.
    silent: Arc<()>,
    paused_until: Option<Moment>,
}

type Waiter = oneshot::Sender<Result<Connection, Failure>>;

impl Pool {
    pub(crate) fn new(server: Server, options: &MySqlOptions) -> Arc<Self> {
        let limit = RequestLimit::new(options.request_limit, options.has_default_request_limit());
        Arc::new(Self {
            server,
            limit,
            usual_limit: options.request_limit,
            users: Arc::default(),
            state: Mutex::default(),
        })
    }

    /// Keeps the connection of a login that began at `began_at`, unless the table is missing or unsafe.
    pub(crate) async fn adopt(&self, session: Session, began_at: Moment, place: Arc<()>) -> Result<(), Failure> {
        if let Err(refusal) = session.settings.check_table() {
            session.close().await;
            return Err(refusal);
        }
        self.limit.note_login(Moment::now().saturating_duration_since(began_at));
        self.state().put(Connection::new(session, place));
        Ok(())
    }

    /// Runs one statement. Each of ours is safe to repeat, so it is sent again after a deadlock, or if its connection
    /// was closed. sqlx cannot tell beforehand that the server has closed an idle connection.
    pub(crate) async fn send(self: &Arc<Self>, request: Request, sql: String) -> Result<Reply, Failure> {
        let sql = Arc::from(sql);
        let first = match self.send_once(request, &sql).await? {
            Err(failure) if failure.is_broken() || failure.is_deadlock() => failure,
            answer => return answer,
        };
        match self.send_once(request, &sql).await.and_then(|answer| answer) {
            answer if first.effect == Effect::None => answer,
            Ok(reply) => Ok(Reply { earlier: Some(first), ..reply }),
            Err(second) => Err(Failure { effect: Effect::Unknown, ..second }),
        }
    }

    /// Returns a value that keeps the connections open while it lives.
    pub(crate) fn new_user(&self) -> Arc<()> {
        Arc::clone(&self.users)
    }

    /// Closes the idle connections, unless a lock may need them. The server might refuse a new login.
    pub(crate) async fn log_out_if_unused(&self) {
        if Arc::strong_count(&self.users) > 1 {
            return;
        }
        let idle = mem::take(&mut self.state().idle);
        join_all(idle.into_iter().map(Connection::log_out)).await;
    }

    /// Fails if there is no connection. Otherwise returns what has become of the statement.
    async fn send_once(self: &Arc<Self>, request: Request, sql: &Arc<str>) -> Result<Answer, Failure> {
        let connection = self.connection(request).await?;
        let sending = Arc::clone(self).send_on(connection, Arc::clone(sql));
        if request != Request::Read {
            return Ok(sending.await.map_err(Failure::of_write));
        }
        // A user may cancel a read. It then goes on in its task, because other requests may wait for its connection.
        Ok(tokio::spawn(sending).await.unwrap_or_else(|ended| Err(sqlx::Error::Io(ended.into()).into())))
    }

    async fn send_on(self: Arc<Self>, mut connection: Connection, sql: Arc<str>) -> Answer {
        let pool = Arc::clone(&self);
        let epoch = self.state().epoch;
        // The future owns the connection. If it is dropped, so is a connection with half a reply in it.
        let mut exchange = Box::pin(async move {
            let answer = connection.execute(&sql).await;
            match &answer {
                Err(failure) if failure.is_broken() || failure.is_read_only() || failure.lacks_table() => {
                    pool.start_again(epoch);
                }
                _ => {
                    let mut state = pool.state();
                    if let Ok(reply) = &answer {
                        state.note_success(reply);
                    }
                    state.put(connection);
                }
            }
            answer
        });
        let waited = match self.limit.timeout(self.usual_limit, &mut exchange).await {
            Ok(answer) => return answer,
            Err(waited) => waited,
        };
        self.note_timeout(epoch);
        let silent = self.state().count_silent();
        let timed_out_at = Moment::now();
        tokio::spawn(async move {
            if let Ok(Ok(_)) = timeout(LONGEST_SILENCE, exchange).await {
                self.limit.note_delay(waited + Moment::now().saturating_duration_since(timed_out_at));
            }
            drop(silent);
        });
        Err(Cause::NoReply(waited).into())
    }

    /// Waits for a connection, for as long as the requests ahead in the queue succeed.
    async fn connection(self: &Arc<Self>, request: Request) -> Result<Connection, Failure> {
        let mut next = pin!(self.next_connection(request));
        loop {
            let limit = self.limit.grown().unwrap_or(self.usual_limit);
            let epoch = self.state().epoch;
            let successes = self.state().successes;
            if let Ok(connection) = timeout(limit, &mut next).await {
                return connection;
            }
            if self.state().successes == successes {
                self.note_timeout(epoch);
                return Err(Cause::NoConnection(limit).into());
            }
        }
    }

    async fn next_connection(self: &Arc<Self>, request: Request) -> Result<Connection, Failure> {
        loop {
            let (sender, receiver) = oneshot::channel();
            let place = {
                let mut state = self.state();
                state.idle.retain_mut(Connection::has_runtime);
                if let Some(connection) = state.idle.pop() {
                    return Ok(connection);
                }
                match request {
                    Request::Renewal { .. } => state.waiting_renewals.push_back(sender),
                    Request::Read | Request::Write => state.waiting_others.push_back(sender),
                }
                state.may_log_in(request).then(|| Arc::clone(&state.places))
            };
            if let Some(place) = place {
                tokio::spawn(Arc::clone(self).log_in(place));
            }
            // Without an answer, the pool has started again.
            if let Ok(answer) = receiver.await {
                return answer;
            }
        }
    }

    /// Opens a connection for whichever request is first by then.
    async fn log_in(self: Arc<Self>, place: Arc<()>) {
        let began_at = Moment::now();
        let adopted = async { self.adopt(self.server.log_in().await?, began_at, place).await };
        let Err(failure) = adopted.await else { return };
        let mut state = self.state();
        state.restrain();
        // A server that refuses logins may still serve its open connections.
        if state.places_in_use() == 0 {
            while let Some(waiter) = state.next_waiter() {
                drop(waiter.send(Err(failure.clone())));
            }
        }
    }

    fn note_timeout(&self, epoch: u64) {
        self.state().restrain();
        self.start_again(epoch);
    }

    /// Stops counting on the present connections and logins, because what has hit one of them has probably hit all.
    /// Those that answer later are used again. The requests that began in one `epoch` cause this only once.
    fn start_again(&self, epoch: u64) {
        let mut state = self.state();
        if state.epoch == epoch {
            state.epoch += 1;
            state.places = Arc::default();
            state.idle.clear();
            state.waiting_renewals.clear();
            state.waiting_others.clear();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").field("server", &self.server).field("limit", &self.limit).finish_non_exhaustive()
    }
}

impl State {
    fn places_in_use(&self) -> usize {
        Arc::strong_count(&self.places) - 1
    }

    fn may_log_in(&self, request: Request) -> bool {
        let lasts = |until: Option<Moment>| until.is_some_and(|until| !until.remaining().is_zero());
        let silent = Arc::strong_count(&self.silent) - 1;
        if silent > request.tolerated_silent() && lasts(self.paused_until) {
            return false;
        }
        self.places_in_use() < if lasts(self.restrained_until) { 1 } else { CONNECTIONS }
    }

    fn note_success(&mut self, reply: &Reply) {
        self.successes += 1;
        // The count of an acquire does not show whether it has written.
        if reply.count > 0 && reply.insert_id == 0 {
            self.silent = Arc::default();
        }
    }

    /// Counts a connection as silent, while the returned value lives.
    fn count_silent(&mut self) -> Arc<()> {
        self.paused_until = Some(Moment::now().saturating_add(PAUSE));
        Arc::clone(&self.silent)
    }

    fn next_waiter(&mut self) -> Option<Waiter> {
        self.waiting_renewals.pop_front().or_else(|| self.waiting_others.pop_front())
    }

    fn restrain(&mut self) {
        self.restrained_until = Some(Moment::now().saturating_add(RESTRAINT));
    }

    /// Gives a connection that works to the first request that waits, or else keeps it.
    fn put(&mut self, mut connection: Connection) {
        connection.place = Arc::clone(&self.places);
        while let Some(waiter) = self.next_waiter() {
            match waiter.send(Ok(connection)) {
                Err(Ok(unwanted)) => connection = unwanted,
                _ => return,
            }
        }
        if self.idle.len() < CONNECTIONS {
            self.idle.push(connection);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silent_connections_delay_logins_until_a_commit() {
        let reply = |count, insert_id| Reply { sent_at: Moment::now(), rows: vec![], count, insert_id, earlier: None };
        let mut state = State::default();
        let _silent = [(); CONNECTIONS + 1].map(|()| state.count_silent());
        assert!(!state.may_log_in(Request::Write));
        tokio::time::advance(PAUSE).await;
        assert!(state.may_log_in(Request::Write));

        let _another = state.count_silent();
        state.note_success(&reply(0, 0));
        state.note_success(&reply(1, 1));
        assert!(!state.may_log_in(Request::Write));
        state.note_success(&reply(1, 0));
        assert!(state.may_log_in(Request::Write));
    }

    #[tokio::test(start_paused = true)]
    async fn silent_connections_delay_renewals_last_and_never_near_their_deadline() {
        let renewal =
            |seconds| Request::Renewal { deadline: Some(Moment::now().saturating_add(Duration::from_secs(seconds))) };
        let mut state = State::default();
        let _silent = [(); 2 * CONNECTIONS].map(|()| state.count_silent());
        assert!(state.may_log_in(renewal(21)));

        let _more = [(); 100].map(|()| state.count_silent());
        assert!(!state.may_log_in(renewal(21)));
        assert!(state.may_log_in(renewal(20)));
        assert!(state.may_log_in(Request::Renewal { deadline: None }));
    }
}
