//! A call of the backend that the keeper can finish if its caller is gone.

use std::any::Any;
use std::future::pending;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::runtime::Handle;
use tokio::task::JoinSet;

use super::BoxFuture;
use crate::takeable::{Takeable, Taker};

pub(super) struct Call<T> {
    future: BoxFuture<T>,
    /// The runtime whose timers and sockets the call uses, once it has had to wait.
    runtime: Option<Handle>,
}

impl<T: Send + 'static> Call<T> {
    pub(super) fn new(future: impl Future<Output = T> + Send + 'static) -> Self {
        Self { future: Box::pin(future), runtime: None }
    }

    /// Runs the call to its end, on any runtime. Returns `None` if the runtime of its caller ends first.
    pub(super) async fn finish(self) -> Option<T> {
        let Some(callers) = self.runtime.filter(|callers| callers.id() != Handle::current().id()) else {
            return Some(self.future.await);
        };
        // A timer panics if it is polled after the end of its runtime. But a runtime drops its tasks before it stops
        // its timers, so a task there can drop the call in time.
        let (call, taker) = Takeable::new(self.future);
        let mut task = JoinSet::new();
        let drops_call = DropsCall(taker);
        let until_the_end = async move {
            let _drops_call = drops_call;
            pending::<()>().await;
        };
        task.spawn_on(until_the_end, &callers);
        tokio::select! {
            biased;
            answer = call => answer,
            _ = task.join_next() => None,
        }
    }
}

impl<T> Future for Call<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let answer = self.future.as_mut().poll(context);
        if answer.is_pending() && self.runtime.is_none() {
            self.runtime = Handle::try_current().ok();
        }
        answer
    }
}

struct DropsCall<T>(Taker<T>);

impl<T> Drop for DropsCall<T> {
    fn drop(&mut self) {
        drop(self.0.take());
    }
}

/// The text with which a call of the backend has panicked.
pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("no message")
}
