//! Collects the calls of several tasks, so that they share one request to the store.
//!
//! 1. A call that is the only one running is sent alone, and at once.
//! 2. Any other call becomes a *member* of the open batch, and yields once, so that other ready tasks can join. It does
//!    not wait for further calls. If a request needs a *turn*, such as a pooled connection, each member waits for one.
//! 3. The first member that is ready sends the batch, and each member gets its own answer.
//!
//! No task owns a batch. Whichever member is polled drives the request, so no member depends on another member's task.
//! If a member leaves an open batch, the others form a new one, because the call of that member must not be sent.
//!
//! ```
//! use lock_core::backend::batch::Batches;
//!
//! async fn double(batches: &Batches<Vec<u32>, u32>, number: u32) -> u32 {
//!     let running = batches.enter();
//!     let send = async |numbers: Vec<u32>| numbers.iter().map(|number| number * 2).collect();
//!     match running.with_others(size_of::<u32>(), |numbers| numbers.push(number), send).await {
//!         Some(answer) => answer,
//!         None => number * 2,
//!     }
//! }
//! ```

use std::future::{poll_fn, ready};
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Poll;
use std::{fmt, mem};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use tokio::runtime::{self, Handle};
use tokio::sync::Notify;

/// The maximum number of calls in a batch. It is limited because a batch can block the store while it runs.
pub const CALLS: usize = 64;

/// The maximum size of a batch, in bytes. Keys and labels may be long, and the other requests of the connection wait
/// until the batch is written.
const MAX_BYTES: usize = 64 * 1024;

/// The batches of one kind of request. `C` is a collection of calls, such as a `Vec`, and `A` the answer to one call.
pub struct Batches<C, A> {
    /// How many calls are running, alone or not.
    running: AtomicUsize,
    /// The latest batch of each runtime. Runtimes do not share a batch, because the request timeout uses the timer of
    /// one runtime, which may stop while the others continue.
    open: Mutex<Vec<Latest<C, A>>>,
}

/// A call that counts as running until this is dropped. Keep it while the call is sent alone, too.
#[derive(Debug)]
pub struct Running<'a, C, A> {
    batches: &'a Batches<C, A>,
    is_alone: bool,
}

/// The outcome of a call that waited for its turn.
#[derive(Debug)]
#[allow(clippy::exhaustive_enums, reason = "a call was sent or was not")]
pub enum Outcome<A, T> {
    /// It was sent in a batch, and this is its answer.
    Answered(A),
    /// It was not sent. The caller sends it alone, in this turn.
    Alone(T),
}

impl<C, A> Batches<C, A> {
    /// Counts a call as running.
    #[must_use]
    pub fn enter(&self) -> Running<'_, C, A> {
        Running { batches: self, is_alone: self.running.fetch_add(1, Ordering::Relaxed) == 0 }
    }

    /// Adds a call to the open batch of this runtime, or to a new one.
    fn join(&self, runtime: runtime::Id, bytes: usize, add: &impl Fn(&mut C)) -> Member<C, A>
    where
        C: Default,
    {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(batch) =
            open.iter().find(|latest| latest.runtime == runtime).and_then(|latest| latest.batch.upgrade())
            && let State::Open { calls, count, size } = &mut *batch.state()
            && *count < CALLS
            && size.saturating_add(bytes) <= MAX_BYTES
        {
            add(calls);
            (*count, *size) = (*count + 1, *size + bytes);
            return Member { batch: Arc::clone(&batch), index: *count - 1, is_closed: false };
        }
        let mut calls = C::default();
        add(&mut calls);
        let state = Mutex::new(State::Open { calls, count: 1, size: bytes });
        let batch = Arc::new(Batch { state, closed: Notify::new() });
        open.retain(|latest| latest.runtime != runtime && latest.batch.strong_count() > 0);
        open.push(Latest { runtime, batch: Arc::downgrade(&batch) });
        Member { batch, index: 0, is_closed: false }
    }
}

impl<C, A> Default for Batches<C, A> {
    fn default() -> Self {
        Self { running: AtomicUsize::new(0), open: Mutex::default() }
    }
}

impl<C, A> fmt::Debug for Batches<C, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batches").field("running", &self.running).finish_non_exhaustive()
    }
}

impl<C: Default + Send, A: Clone + Send + Sync + 'static> Running<'_, C, A> {
    /// Sends the call together with the others that are ready now. Returns `None` if it was not sent.
    ///
    /// `add` copies the call into a batch, and `bytes` is its size. `send` makes the request for two or more calls, and
    /// must return an answer for each, in their order. The `send` of any member may serve the whole batch. Both
    /// closures run while a mutex is held, so they must not use these batches; the future of `send` may.
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime, or if an answer is missing.
    ///
    /// # Cancel safety
    ///
    /// A call that is dropped while its batch is open is not sent. Afterwards it is on its way like any request.
    pub async fn with_others<F>(
        &self,
        bytes: usize,
        add: impl Fn(&mut C) + Send,
        send: impl FnOnce(C) -> F + Send,
    ) -> Option<A>
    where
        F: Future<Output = Vec<A>> + Send + 'static,
    {
        match self.in_turn(bytes, add, ready(Ok::<_, !>(())), |calls, ()| send(calls)).await {
            Ok(Outcome::Answered(answer)) => Some(answer),
            Ok(Outcome::Alone(())) => None,
        }
    }

    /// Like [`with_others`](Self::with_others), for a request that needs a `turn`, such as a free connection. The batch
    /// stays open until one member has its turn. The others then drop their `turn`, which must therefore be cancel
    /// safe.
    ///
    /// # Errors
    ///
    /// The error of `turn`. The call was not sent.
    ///
    /// # Panics
    ///
    /// As for [`with_others`](Self::with_others).
    ///
    /// # Cancel safety
    ///
    /// As for [`with_others`](Self::with_others).
    pub async fn in_turn<T: Send, E: Send, F>(
        &self,
        bytes: usize,
        add: impl Fn(&mut C) + Send,
        turn: impl Future<Output = Result<T, E>> + Send,
        send: impl FnOnce(C, T) -> F + Send,
    ) -> Result<Outcome<A, T>, E>
    where
        F: Future<Output = Vec<A>> + Send + 'static,
    {
        if self.is_alone {
            return turn.await.map(Outcome::Alone);
        }
        let runtime = Handle::current().id();
        // `turn` is dropped at the end of this block. Otherwise it could reserve a turn during the whole request.
        let (request, index) = {
            let mut turn = pin!(turn);
            loop {
                let mut member = self.batches.join(runtime, bytes, &add);
                yield_once().await;
                tokio::select! {
                    biased;
                    request = member.batch.until_closed() => {
                        member.is_closed = true;
                        let Some(request) = request else { continue };
                        break (request, member.index);
                    }
                    turn = &mut turn => {
                        // The keeper may have taken the call over, on another runtime.
                        let may_send = Handle::current().id() == runtime;
                        match member.batch.close(turn, may_send.then_some(send)) {
                            Closed::Sent(request) => break (request, member.index),
                            Closed::Alone(turn) => return turn.map(Outcome::Alone),
                        }
                    }
                }
            }
        };
        Ok(Outcome::Answered(request.await[index].clone()))
    }
}

impl<C, A> Drop for Running<'_, C, A> {
    fn drop(&mut self) {
        self.batches.running.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The latest batch of one runtime.
struct Latest<C, A> {
    runtime: runtime::Id,
    batch: Weak<Batch<C, A>>,
}

type Request<A> = Shared<BoxFuture<'static, Arc<[A]>>>;

/// Calls of several callers that share a request.
struct Batch<C, A> {
    state: Mutex<State<C, A>>,
    closed: Notify,
}

enum State<C, A> {
    Open {
        calls: C,
        count: usize,
        size: usize,
    },
    Sent(Request<A>),
    /// A member has left, or is sent alone.
    Dissolved,
}

/// What becomes of a member that closes its batch.
enum Closed<A, T, E> {
    /// It shares this request.
    Sent(Request<A>),
    /// It was not sent, and gets its turn or the error of its turn back.
    Alone(Result<T, E>),
}

impl<C, A> Batch<C, A> {
    /// Sends or dissolves the batch. `send` is `None` if this member may not send it. A member whose turn has failed
    /// still gets its answer if another member has just sent the batch.
    fn close<T, E, F>(&self, turn: Result<T, E>, send: Option<impl FnOnce(C, T) -> F>) -> Closed<A, T, E>
    where
        A: 'static,
        F: Future<Output = Vec<A>> + Send + 'static,
    {
        let mut state = self.state();
        let request = match (mem::replace(&mut *state, State::Dissolved), turn, send) {
            (State::Sent(request), ..) => request,
            (State::Open { calls, count: 2.., .. }, Ok(turn), Some(send)) => {
                send(calls, turn).map(Arc::from).boxed().shared()
            }
            (State::Open { .. } | State::Dissolved, turn, _) => return Closed::Alone(turn),
        };
        *state = State::Sent(request.clone());
        Closed::Sent(request)
    }

    /// Returns `None` if the batch is dissolved.
    async fn until_closed(&self) -> Option<Request<A>>
    where
        C: Send,
        A: Send + Sync,
    {
        loop {
            let closed = self.closed.notified();
            match &*self.state() {
                State::Open { .. } => {}
                State::Sent(request) => return Some(request.clone()),
                State::Dissolved => return None,
            }
            closed.await;
        }
    }

    fn state(&self) -> MutexGuard<'_, State<C, A>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The place of a call in a batch.
struct Member<C, A> {
    batch: Arc<Batch<C, A>>,
    /// The index of its call, and so of its answer.
    index: usize,
    /// Whether another member has closed the batch, and so wakes the others.
    is_closed: bool,
}

/// Dissolves the batch if it is still open. Then wakes the other members, which await the request or form a new batch.
impl<C, A> Drop for Member<C, A> {
    fn drop(&mut self) {
        if self.is_closed {
            return;
        }
        let mut state = self.batch.state();
        if let State::Open { .. } = *state {
            *state = State::Dissolved;
        }
        drop(state);
        self.batch.closed.notify_waiters();
    }
}

/// Yields to the tasks that are ready now. Tokio's `yield_now` would also wait for those that become ready later.
fn yield_once() -> impl Future<Output = ()> {
    let mut has_yielded = false;
    poll_fn(move |context| {
        if mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}
