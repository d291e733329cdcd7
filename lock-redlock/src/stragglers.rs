use std::collections::BTreeSet;

use tokio::sync::watch;

/// The calls to slow nodes that continue after their round has its verdict. Each round has its own task for them.
///
/// If the round waited for these calls, it would be as slow as its slowest node. If it dropped them, late votes of a
/// lost round would not be released, and a late renewal would not reach its node. A task ends within the timeouts of
/// the connection: it may have to connect, send the request and release the vote. If its runtime ends first, the votes
/// that it had to release end with their ttl.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stragglers {
    running: watch::Sender<Running>,
}

/// The tasks that are running, by their numbers.
#[derive(Debug, Default)]
struct Running {
    last: u64,
    tasks: BTreeSet<u64>,
}

impl Stragglers {
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut number = 0;
        self.running.send_modify(|running| {
            running.last += 1;
            number = running.last;
            running.tasks.insert(number);
        });
        let ended = Ended { running: self.running.clone(), number };
        drop(tokio::spawn(async move {
            task.await;
            drop(ended);
        }));
    }

    /// Waits until the tasks that are running now have ended. Another user of the backend may start more in the
    /// meantime, and this does not wait for them.
    pub(crate) async fn ended(&self) {
        let last = self.running.borrow().last;
        let none_is_left = |running: &Running| running.tasks.first().is_none_or(|first| *first > last);
        let ended = self.running.subscribe().wait_for(|running| none_is_left(running)).await.map(drop);
        ended.expect("this value keeps the sender");
    }
}

struct Ended {
    running: watch::Sender<Running>,
    number: u64,
}

impl Drop for Ended {
    fn drop(&mut self) {
        self.running.send_modify(|running| {
            running.tasks.remove(&self.number);
        });
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn ended_does_not_wait_for_tasks_that_start_later() {
        let stragglers = Stragglers::default();
        let (end, ended) = oneshot::channel::<()>();
        stragglers.spawn(async { drop(ended.await) });
        let mut waiting = Box::pin(stragglers.ended());
        assert!((&mut waiting).now_or_never().is_none());
        let (_never, later) = oneshot::channel::<()>();
        stragglers.spawn(async { drop(later.await) });
        end.send(()).unwrap();
        tokio::time::timeout(std::time::Duration::from_secs(10), waiting)
            .await
            .expect("`ended` does not wait for the later task");
    }
}
