//! Runs a script for many locks in one request, because starting a script costs the server more than its commands do.
//!
//! 1. **Collect.** Renewals come as a list. Other calls meet in a [`Batch`]: if another call of the script is running,
//!    a call joins the open batch and yields once. The first member that runs again sends it.
//! 2. **Run.** `batch.lua` is a loop around the script for one lock. It catches the error of each lock. It is
//!    sent only on a connection that has passed the test of [`Sharding`].
//! 3. **Repeat alone** each call that has failed in the loop, and all if the server refuses one of the keys. So an
//!    error has the same words as without a batch. An outage fails all calls, and repeats none.
//!
//! No task owns a batch. Whichever member is polled drives the request, so none depends on another one's caller.

use std::fmt;
use std::future::poll_fn;
use std::mem;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Poll;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use lock_core::ErrorKind;
use redis::{RedisError, Value};
use tokio::runtime::{self, Handle};

use super::{Call, Calls, PIPELINE_BYTES, Script, Target, fitting};
use crate::connection::Connection;
use crate::connection::sharding::Sharding;
use crate::error::Failure;

/// The most locks in a batch. The server does nothing else while it runs one.
const LOCKS: usize = 64;

/// If a script has this line, the text before it runs once for the whole batch.
const FOR_EACH_LOCK: &str = "\n-- For each lock:\n";

/// What a batch gives to one of its calls; `None` if the call has to be sent alone.
pub(super) type Answer = Option<Result<Value, Failure>>;

/// The batches of one script on one connection.
pub(super) struct Batches {
    connection: Connection,
    sharding: Arc<Sharding>,
    /// The script inside `batch.lua`.
    looped: Script,
    /// Set when the server, or a proxy, has shown that it takes no batches.
    are_refused: AtomicBool,
    /// How many calls are running, alone or not.
    running: AtomicUsize,
    /// The latest batch of each runtime. The limit of a request is a timer of one, which may stop while others go on.
    open: Mutex<Vec<(runtime::Id, Weak<Batch>)>>,
}

impl Batches {
    pub(super) fn new(connection: Connection, sharding: Arc<Sharding>, source: &str) -> Self {
        let (once, each) = source.split_once(FOR_EACH_LOCK).unwrap_or(("", source));
        let looped = include_str!("batch.lua").replacen("--[[each]]", each, 1).replacen("--[[once]]", once, 1);
        let (are_refused, running, open) = Default::default();
        Self { connection, sharding, looped: Script::of_text(looped.into()), are_refused, running, open }
    }

    pub(super) fn work_on(&self, connection: &Connection) -> bool {
        std::ptr::eq(self.connection.transport(), connection.transport()) && !self.are_refused.load(Ordering::Relaxed)
    }

    /// Counts a call as running.
    pub(super) fn enter(self: &Arc<Self>) -> Running<'_> {
        Running { batches: self, is_alone: self.running.fetch_add(1, Ordering::Relaxed) == 0 }
    }

    /// Step 2: sends the calls in as few batches as possible. The answers are in their order.
    pub(super) async fn run(&self, calls: &[Call<'_>]) -> Vec<Answer> {
        let mut target = match self.sharding.link_to_one_server().await {
            Ok(Some(link)) => Target::Tested(&self.sharding, link),
            Ok(None) => return vec![None; calls.len()],
            Err(failure) => return vec![Some(Err(failure)); calls.len()],
        };
        let mut batches = Vec::new();
        for mut rest in calls.chunk_by(|one, next| one.shape() == next.shape()) {
            while !rest.is_empty() {
                let batch;
                (batch, rest) = rest.split_at(fitting(rest, LOCKS));
                batches.push(Layout::of(batch));
            }
        }
        let words: Vec<_> = batches.iter().map(|batch| (batch.keys(), batch.args())).collect();
        let merged: Vec<_> = words.iter().map(|(keys, args)| Call { keys, args }).collect();
        let replies = self.looped.run_pipelined(&self.connection, &mut target, &merged).await;
        batches.iter().zip(replies).flat_map(|(batch, reply)| self.answers(reply, batch.calls.len())).collect()
    }

    /// Step 3: divides the reply to a batch among its `count` calls.
    fn answers(&self, reply: Result<Value, Failure>, count: usize) -> Vec<Answer> {
        let failure = match reply {
            Ok(Value::Array(answers)) if answers.len() == count => {
                return answers.into_iter().map(|answer| (answer != Value::Nil).then_some(Ok(answer))).collect();
            }
            Ok(_) => RedisError::from((redis::ErrorKind::UnexpectedReturnType, "not an answer for each lock")).into(),
            // The connection has just failed its test.
            Err(failure) if failure.is_server_code("NOSCRIPT") => return vec![None; count],
            Err(failure) => failure,
        };
        let kind = failure.kind();
        if !failure.is_refusal() || kind == ErrorKind::Unavailable {
            return vec![Some(Err(failure)); count];
        }
        if kind != ErrorKind::Rejected && !self.are_refused.swap(true, Ordering::Relaxed) {
            // Without the server's words, which may contain a key.
            tracing::info!(
                server = &*self.connection.server(),
                "a batch was refused; each lock now has its own request"
            );
        }
        vec![None; count]
    }

    /// Adds the call to the open batch of this runtime, or to a new one.
    fn join(&self, call: &Call<'_>, runtime: runtime::Id) -> Member {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let batch = open.iter().find(|(other, _)| *other == runtime).and_then(|(_, batch)| batch.upgrade());
        batch.and_then(|batch| batch.add(call)).unwrap_or_else(|| {
            let mut calls = Calls::with_capacity(self.running.load(Ordering::Relaxed).min(LOCKS));
            calls.push(call);
            let batch = Arc::new(Batch(Mutex::new(State::Open(calls))));
            open.retain(|(other, batch)| *other != runtime && batch.strong_count() > 0);
            open.push((runtime, Arc::downgrade(&batch)));
            Member { batch, at: 0 }
        })
    }

    /// The request for the calls of a [`Batch`].
    fn request(self: Arc<Self>, calls: Calls) -> SharedRequest {
        let request = async move { self.run(&calls.list(&mut Vec::new())).await.into() };
        request.boxed().shared()
    }
}

impl fmt::Debug for Batches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batches").field("are_refused", &self.are_refused).finish_non_exhaustive()
    }
}

/// A call that counts as running until this is dropped.
pub(super) struct Running<'a> {
    batches: &'a Arc<Batches>,
    is_alone: bool,
}

impl Running<'_> {
    /// Step 1: runs the call together with the others that are ready now, if there are any.
    pub(super) async fn with_others(&self, call: &Call<'_>) -> Answer {
        if self.is_alone {
            return None;
        }
        let runtime = Handle::current().id();
        let member = self.batches.join(call, runtime);
        yield_once().await;
        // The keeper may have taken the call over.
        if Handle::current().id() != runtime {
            member.batch.dissolve();
        }
        member.batch.send(self.batches)?.await[member.at].clone()
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.batches.running.fetch_sub(1, Ordering::Relaxed);
    }
}

type SharedRequest = Shared<BoxFuture<'static, Arc<[Answer]>>>;

/// Calls of several callers that share a request.
struct Batch(Mutex<State>);

enum State {
    Open(Calls),
    Sent(SharedRequest),
    /// Each member sends its own request.
    Dissolved,
}

impl Batch {
    /// Returns `None` if the batch is full, or no longer open.
    fn add(self: Arc<Self>, call: &Call<'_>) -> Option<Member> {
        let at = match &mut *self.state() {
            State::Open(calls) if calls.len() < LOCKS && calls.bytes() + call.len() <= PIPELINE_BYTES => {
                calls.push(call);
                calls.len() - 1
            }
            _ => return None,
        };
        Some(Member { batch: self, at })
    }

    /// Closes the batch, and returns its request. A single call needs none.
    fn send(&self, batches: &Arc<Batches>) -> Option<SharedRequest> {
        let mut state = self.state();
        let request = match mem::replace(&mut *state, State::Dissolved) {
            State::Open(calls) if calls.len() > 1 => Arc::clone(batches).request(calls),
            State::Sent(request) => request,
            State::Open(_) | State::Dissolved => return None,
        };
        *state = State::Sent(request.clone());
        Some(request)
    }

    /// Has no effect after [`send`](Self::send).
    fn dissolve(&self) {
        let mut state = self.state();
        if let State::Open(_) = *state {
            *state = State::Dissolved;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The place of a call in a batch.
struct Member {
    batch: Arc<Batch>,
    at: usize,
}

/// An open batch does not send a call that has been dropped. Once it is closed, the call is on its way like any request.
impl Drop for Member {
    fn drop(&mut self) {
        self.batch.dissolve();
    }
}

/// The KEYS and ARGV of `batch.lua` for calls with one shape.
struct Layout<'a> {
    calls: &'a [Call<'a>],
    count: String,
    signs: String,
}

impl<'a> Layout<'a> {
    fn of(calls: &'a [Call<'a>]) -> Self {
        let sign = |(at, arg): (usize, &&str)| if calls.iter().all(|call| call.args[at] == *arg) { '=' } else { '+' };
        Self { calls, count: calls.len().to_string(), signs: calls[0].args.iter().enumerate().map(sign).collect() }
    }

    fn keys(&self) -> Vec<&str> {
        Vec::from_iter(self.calls.iter().map(|call| call.keys)).concat()
    }

    fn args(&self) -> Vec<&str> {
        let with_sign = |call: &Call<'a>, wanted: u8| {
            call.args.iter().zip(self.signs.bytes()).filter(move |(_, sign)| *sign == wanted).map(|(arg, _)| *arg)
        };
        let mut args = vec![&*self.count, &*self.signs];
        args.extend(with_sign(&self.calls[0], b'='));
        args.extend(self.calls.iter().flat_map(|call| with_sign(call, b'+')));
        args
    }
}

/// Lets the tasks run that are ready now. Tokio's `yield_now` would also wait for those that become ready later.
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
