//! Finds out whether a server has just lost its locks, or is about to evict them.
//!
//! A holder confirms its locks when its connection ends, or when the server announces a flush. It needs some time to
//! find a loss and to stop its work. So after a loss of data, no client uses a new grant during the *lock delay*.
//!
//! | event | how a client learns when it happened |
//! | --- | --- |
//! | a restart | the uptime, and refusals while the server loads its data |
//! | a promotion, or a move to another server | a new run id, and refusals while the server is a replica |
//! | a flush | a push, because the connection has `CLIENT TRACKING` |
//!
//! A new process sees only the uptime. So the first client that learns of another loss writes the *marker*, a key with
//! the server's run id, whose age tells the others when that was. The marker also survives the flush of another
//! database, which the server announces with the same push.
//!
//! A new process may come before the marker. But a server shows whether it has ever been flushed, been a replica or
//! refused clients, although not when. If such a server has no marker, the client that finds this writes one and waits.
//!
//! A *reading* asks for `INFO` and the marker. It travels with a request, so it costs no round trip.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, Shared, join};
use lock_core::Moment;
use lock_core::backend::{DoubtSignal, timeout};
use redis::aio::MultiplexedConnection;
use redis::{Cmd, RedisError, RedisResult, Value};

use crate::connection::liveness::Liveness;
use crate::connection::options::ConnectionOptions;
use crate::connection::risk::Risk;
use crate::connection::transport::shared_socket::SharedSocket;
use crate::error::{Cause, Failure, server_code};
use crate::wire::info::{self, Eviction};
use crate::wire::request::is_refused;

/// A holder retries its confirmation every half second, and `hasp run` then gives its command a second to stop.
pub(crate) const LOCK_DELAY: Duration = Duration::from_secs(2);

/// The ttl of the marker, in milliseconds: ten years. The rest of it shows the marker's age. It outlasts the server,
/// because a missing marker can cause a needless delay.
const MARKER_TTL: u64 = 3_650 * 24 * 60 * 60 * 1_000;

/// How long a reading is relied on if the server may evict, and if it is refused for that reason.
const WITH_FREE_MEMORY: Duration = Duration::from_secs(10);
const WHILE_REFUSED: Duration = Duration::from_secs(1);

/// Every request that finds a reading in flight awaits it too, because the first one may be dropped.
pub(crate) type Reading = Shared<BoxFuture<'static, ()>>;

/// What a client knows about the data of the server at one address.
pub(crate) struct Durability {
    pub(crate) doubt: DoubtSignal,
    has_lock_delay: bool,
    refuses_evictions: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The key of the marker, if this client uses it.
    marker: Option<Arc<str>>,
    /// Whether a question for the marker has been answered on the present socket.
    has_read_marker: bool,
    /// The socket of the last reading.
    socket: Weak<Liveness>,
    reading: Option<Reading>,
    next_reading_at: Option<Moment>,
    /// The run id in the last reading. It is empty if the server does not show it.
    run_id: Option<String>,
    /// When a socket has last ended.
    disconnected_at: Option<Moment>,
    /// The end of the lock delay according to the readings.
    delay_end: Option<Moment>,
    /// Whether the server has refused a request since the last grant.
    has_refused: bool,
    /// The last sign of a loss that this client has seen itself.
    suspected_at: Option<Moment>,
    /// The last such sign after which a reading has found the marker. The marker's age then applies instead.
    cleared_at: Option<Moment>,
    /// Why the server is refused, if it is.
    eviction: Option<String>,
}

impl Durability {
    pub(crate) fn of_server(options: &ConnectionOptions) -> Self {
        let durability = Self::of_node(options, DoubtSignal::new());
        durability.set_marker(options.marker);
        durability
    }

    /// A node of a cluster gets its marker when its slots are known. All nodes raise the same `doubt`.
    pub(crate) fn of_node(options: &ConnectionOptions, doubt: DoubtSignal) -> Self {
        Self {
            doubt,
            has_lock_delay: !options.accepts(Risk::DataLoss),
            refuses_evictions: !options.accepts(Risk::Evictions),
            state: Mutex::default(),
        }
    }

    pub(crate) fn set_marker(&self, key: &str) {
        let state = &mut *self.state();
        if self.has_lock_delay && state.marker.as_deref() != Some(key) {
            state.marker = Some(key.into());
            state.next_reading_at = Some(Moment::now());
        }
    }

    /// The end of the lock delay for a grant that has just arrived, unless it is over. Fails if the server is about to
    /// evict keys.
    ///
    /// Usually the request has carried the reading. If a flush has come in between, this waits up to `limit` for
    /// another one. A still later flush has deleted the grant if it matters.
    pub(crate) async fn lock_delay(
        self: &Arc<Self>,
        socket: Option<Arc<SharedSocket>>,
        limit: impl FnOnce() -> Duration + Send,
    ) -> Result<Option<Moment>, Failure> {
        let suspected_at = {
            let state = &mut *self.state();
            // Holders cannot confirm their locks while the server refuses them, and that may have ended just now.
            if mem::take(&mut state.has_refused) {
                state.suspect();
            }
            state.suspected_at
        };
        if let Some(reading) = socket.and_then(|socket| self.reading(&socket)) {
            let _what_is_known_applies = Box::pin(timeout(limit(), reading)).await;
        }
        let state = &mut *self.state();
        if let Some(problem) = &state.eviction {
            return Err(Cause::Eviction(problem.clone()).into());
        }
        state.delay_end.take_if(|end| end.remaining().is_zero());
        state.suspected_at.take_if(|at| !is_recent(*at));
        let suspected_at = suspected_at.filter(|at| Some(*at) > state.cleared_at && is_recent(*at));
        Ok(state.delay_end.max(suspected_at.map(|at| at.saturating_add(LOCK_DELAY))))
    }

    pub(crate) fn note_disconnection(&self) {
        self.state().disconnected_at = Some(Moment::now());
        self.doubt.raise();
    }

    pub(crate) fn note_flush(&self) {
        if self.has_lock_delay {
            self.state().suspect();
        }
        self.doubt.raise();
    }

    pub(crate) fn note_answer(&self, answer: &Result<Value, Failure>) {
        if self.has_lock_delay && is_refused(answer, refuses_holders) {
            self.state().has_refused = true;
        }
    }

    /// Returns the reading that must end before a grant on this socket is used, if there is one.
    pub(crate) fn reading(self: &Arc<Self>, socket: &SharedSocket) -> Option<Reading> {
        if !self.has_lock_delay && !self.refuses_evictions {
            return None;
        }
        let state = &mut *self.state();
        let is_due = state.next_reading_at.take_if(|at| at.remaining().is_zero()).is_some();
        let is_new = state.socket.as_ptr() != Arc::as_ptr(&socket.liveness);
        state.has_read_marker &= !is_new;
        if is_due || is_new {
            state.socket = Arc::downgrade(&socket.liveness);
            state.reading = Some(self.read(socket.authenticated.connection.clone(), state).shared());
        }
        state.reading.take_if(|reading| reading.peek().is_some());
        state.reading.clone()
    }

    fn read(self: &Arc<Self>, mut connection: MultiplexedConnection, state: &State) -> BoxFuture<'static, ()> {
        let key = state.marker.clone();
        let suspected_at = state.suspected_at;
        let with_commands = key.is_some() && !state.has_read_marker;
        let durability = Arc::downgrade(self);
        Box::pin(async move {
            let marker = Marker::read(connection.clone(), key);
            let (info, marker) = join(read_info(connection.clone(), with_commands), marker).await;
            match durability.upgrade().and_then(|known| known.note(info, marker, suspected_at)) {
                Some(Mark::AfterLoss(mut mark)) => {
                    let _only_new_clients_miss_it = mark.set_no_response(true).exec_async(&mut connection).await;
                }
                // A client that may not write the marker does not wait, because each later one would have to wait too.
                Some(Mark::AsFirst(mark)) if mark.exec_async(&mut connection).await.is_ok() => {
                    durability
                        .upgrade()
                        .iter()
                        .for_each(|known| known.state().note_loss(Duration::ZERO, Moment::now()));
                }
                Some(Mark::AsFirst(_)) | None => {}
            }
        })
    }

    /// Records a reading that was sent when `suspected_at` was the last sign of a loss. Returns the command that writes
    /// the marker, if that is needed.
    fn note(&self, info: RedisResult<String>, marker: Marker, suspected_at: Option<Moment>) -> Option<Mark> {
        let state = &mut *self.state();
        let now = Moment::now();
        let info = match info.map_err(Failure::from) {
            Ok(info) => info,
            Err(failure) if failure.is_command_missing() => String::new(),
            Err(_) => {
                state.next_reading_at = Some(now);
                return None;
            }
        };
        if self.refuses_evictions {
            state.note_eviction(Eviction::of(&info), now);
        }
        if !self.has_lock_delay {
            return None;
        }
        let run_id = info::field(&info, "run_id").unwrap_or_default();
        let is_another = state.run_id.replace(run_id.to_owned()).is_some_and(|known| known != run_id);
        let uptime = info::least_uptime(&info).unwrap_or(Duration::MAX);
        state.note_loss(uptime, now.saturating_add(info::refuses_after_start(&info)));
        let is_first_look = match &marker {
            Marker::Found { .. } | Marker::Missing => !mem::replace(&mut state.has_read_marker, true),
            Marker::NotYet => {
                state.has_refused = true;
                return None;
            }
            Marker::Unknown => false,
        };
        if let Marker::Found { run_id: marked, age } = marker {
            state.note_loss(age, now);
            // A marker with another run id has come with the data of an earlier server.
            if marked == run_id || run_id.is_empty() {
                state.cleared_at = state.cleared_at.max(suspected_at);
                return None;
            }
        }
        let has_restarted = state.disconnected_at.is_some_and(|at| uptime <= now.saturating_duration_since(at));
        if is_another && !has_restarted {
            state.note_loss(Duration::ZERO, now);
            state.mark().map(Mark::AfterLoss)
        } else if state.suspected_at.is_some_and(is_recent) {
            state.mark().map(Mark::AfterLoss)
        } else {
            state.mark().filter(|_| is_first_look && info::may_have_lost_locks(&info)).map(Mark::AsFirst)
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn suspect(&mut self) {
        self.suspected_at = Some(Moment::now());
        self.next_reading_at = self.suspected_at;
    }

    /// Notes that the server may have begun to serve without its data `earlier` than `then`.
    fn note_loss(&mut self, earlier: Duration, then: Moment) {
        let left = then.remaining().saturating_add(LOCK_DELAY).checked_sub(earlier);
        self.delay_end = self.delay_end.max(left.map(|left| Moment::now().saturating_add(left)));
    }

    fn note_eviction(&mut self, eviction: Eviction, now: Moment) {
        let (problem, lifetime) = match eviction {
            Eviction::Never | Eviction::WithoutLimit => (None, None),
            Eviction::WhenFull => (None, Some(WITH_FREE_MEMORY)),
            Eviction::Soon(problem) => (Some(problem), Some(WHILE_REFUSED)),
        };
        self.eviction = problem;
        // A flush during this reading has made the next one due.
        self.next_reading_at = self.next_reading_at.or_else(|| lifetime.map(|lifetime| now.saturating_add(lifetime)));
    }

    /// The command that writes the marker.
    fn mark(&self) -> Option<Cmd> {
        let mut mark = redis::cmd("SET");
        mark.arg(self.marker.as_deref()?).arg(self.run_id.as_ref()?).arg("PX").arg(MARKER_TTL);
        Some(mark)
    }
}

/// The counts of the commands are not among the default sections, and Redis 6 takes only one section at a time.
async fn read_info(mut connection: MultiplexedConnection, with_commands: bool) -> RedisResult<String> {
    let mut pipeline = redis::pipe();
    pipeline.cmd("INFO").ignore_errors();
    if with_commands {
        pipeline.cmd("INFO").arg("commandstats");
    }
    let mut sections = pipeline.query_async::<Vec<RedisResult<String>>>(&mut connection).await?.into_iter();
    let info = sections.next().transpose()?;
    Ok(info.into_iter().chain(sections.flatten()).collect())
}

/// Whether a server with this error would also refuse to confirm a lock.
fn refuses_holders(error: &RedisError) -> bool {
    matches!(server_code(error), Some("LOADING" | "READONLY" | "MASTERDOWN" | "CLUSTERDOWN"))
}

/// Whether the lock delay after a loss at this moment still lasts.
fn is_recent(at: Moment) -> bool {
    !at.saturating_add(LOCK_DELAY).remaining().is_zero()
}

/// The command that writes the marker, and why it is needed.
enum Mark {
    AfterLoss(Cmd),
    /// No client has marked this server yet, so it may have lost its data just now.
    AsFirst(Cmd),
}

enum Marker {
    Found {
        run_id: String,
        age: Duration,
    },
    Missing,
    /// The server does not serve yet.
    NotYet,
    /// This client has no marker, or may not read it.
    Unknown,
}

impl Marker {
    async fn read(mut connection: MultiplexedConnection, key: Option<Arc<str>>) -> Self {
        let Some(key) = key.as_deref() else { return Self::Unknown };
        let mut pipeline = redis::pipe();
        pipeline.cmd("GET").arg(key).cmd("PTTL").arg(key).ignore_errors();
        let reply: RedisResult<(RedisResult<Option<String>>, RedisResult<i64>)> =
            pipeline.query_async(&mut connection).await;
        let (run_id, left) = match reply {
            Ok((Ok(run_id), Ok(left))) => (run_id, left),
            Ok((Err(error), _)) if refuses_holders(&error) => return Self::NotYet,
            _ => return Self::Unknown,
        };
        let age = u64::try_from(left).ok().and_then(|left| MARKER_TTL.checked_sub(left));
        run_id.zip(age).map_or(Self::Missing, |(run_id, age)| Self::Found { run_id, age: Duration::from_millis(age) })
    }
}
