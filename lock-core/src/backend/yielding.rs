use std::pin::Pin;
use std::task::{Context, Poll};

use pin_project_lite::pin_project;

/// Runs `connection`, the future that reads and writes for a connection which many tasks share, so that it writes the
/// requests of several tasks with one system call.
///
/// A task that sends a request wakes the task of the connection, and tokio runs the woken task next. So each request is
/// written alone. While `is_shared` returns true, the returned future first lets the other ready tasks run. That saves
/// processor time as soon as two tasks send requests.
///
/// `is_shared` should return false if at most one request is on its way. Then there is nothing to collect, and yielding
/// would wake another worker for nothing.
pub fn yielding<F: Future>(connection: F, is_shared: impl Fn() -> bool) -> impl Future<Output = F::Output> {
    Yielding { connection, is_shared, has_yielded: false }
}

pin_project! {
    struct Yielding<F, S> {
        #[pin]
        connection: F,
        is_shared: S,
        has_yielded: bool,
    }
}

impl<F: Future, S: Fn() -> bool> Future for Yielding<F, S> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        *this.has_yielded = !*this.has_yielded && (this.is_shared)();
        if *this.has_yielded {
            // A task that wakes itself goes to the end of the run queue. `yield_now` would also wait until the runtime
            // has looked for new I/O, which costs part of the gain.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        this.connection.poll(context)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::ready;

    use tokio::sync::mpsc;
    use tokio::task::yield_now;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn the_requests_of_all_ready_tasks_are_written_together() {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let mut writes = Vec::new();
        let connection = poll_fn(move |context| {
            loop {
                match ready!(receiver.poll_recv_many(context, &mut Vec::new(), 100)) {
                    0 => return Poll::Ready(std::mem::take(&mut writes)),
                    requests => writes.push(requests),
                }
            }
        });
        let connection = tokio::spawn(yielding(connection, || true));
        let sending = tokio::spawn(async move {
            // Until the connection waits for requests.
            yield_now().await;
            for _ in 0..10 {
                let sender = sender.clone();
                tokio::spawn(async move { sender.send(()) });
            }
        });
        sending.await.unwrap();
        assert_eq!(connection.await.unwrap(), [10]);
    }
}
