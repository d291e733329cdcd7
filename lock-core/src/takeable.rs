//! A future that another task can take away between two polls.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;

type Slot<T> = Mutex<Option<BoxFuture<'static, T>>>;

/// Its output is `None` if the future was taken. Taking it does not wake the task that polls this.
pub(crate) struct Takeable<T>(Arc<Slot<T>>);

impl<T> Takeable<T> {
    pub(crate) fn new(future: BoxFuture<'static, T>) -> (Self, Taker<T>) {
        let slot = Arc::new(Mutex::new(Some(future)));
        let taker = Taker(Arc::downgrade(&slot));
        (Self(slot), taker)
    }
}

impl<T> Future for Takeable<T> {
    type Output = Option<T>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let mut slot = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // The future is put back only if it is pending, so it cannot be taken after it has ended or panicked.
        let Some(mut future) = slot.take() else { return Poll::Ready(None) };
        let output = future.as_mut().poll(context);
        if output.is_pending() {
            *slot = Some(future);
        }
        output.map(Some)
    }
}

#[derive(Debug)]
pub(crate) struct Taker<T>(Weak<Slot<T>>);

impl<T> Taker<T> {
    /// Takes the future, unless it has ended. Waits for a poll that is in progress.
    pub(crate) fn take(&self) -> Option<BoxFuture<'static, T>> {
        self.0.upgrade()?.lock().ok()?.take()
    }

    /// Takes the future, unless it has ended or is being polled.
    pub(crate) fn try_take(&self) -> Option<BoxFuture<'static, T>> {
        self.0.upgrade()?.try_lock().ok()?.take()
    }
}
