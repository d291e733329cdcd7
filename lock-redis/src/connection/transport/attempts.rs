//! Attempts to connect. They run in their own tasks, so that a slow login outlasts the request that has started it.
//!
//! After half of the request timeout, another attempt may start in parallel, so that a silent address does not delay a
//! failover.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use lock_core::Moment;
use lock_core::backend::{Elapsed, timeout};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::connection::options::ConnectionOptions;
use crate::error::{Cause, Failure};

/// Connects within the given timeout, and stores the connection where requests find it.
pub(crate) type Connect<'a> = &'a (dyn Fn(Duration) -> BoxFuture<'static, Result<(), Failure>> + Sync);

/// The attempts to open one connection. All are cancelled when one succeeds, or when this value is dropped.
///
/// A slow server and a dead one look the same. So an attempt continues while newer attempts start, which may reach
/// another server. The first gets the whole connect timeout, the second half of it, the third a quarter, and so on down
/// to the request timeout. Therefore only a few run at once.
pub(crate) struct Attempts {
    running: Arc<Mutex<Vec<Attempt>>>,
    request_timeout: Duration,
    connect_timeout: Duration,
}

struct Attempt {
    /// How often the connect timeout was halved for this attempt.
    halvings: u32,
    /// When the attempt times out. The task may exist for longer if its runtime has stopped.
    until: Moment,
    progress: Progress,
    _task: JoinSet<()>,
}

#[derive(Clone)]
struct Progress {
    since: Moment,
    /// `None` until the task reports. The task owns the sender.
    report: watch::Receiver<Option<Outcome>>,
}

#[derive(Clone)]
enum Outcome {
    /// The connection is stored where requests find it.
    Connected,
    Failed(Failure),
    /// The task is gone without a report: another attempt has succeeded, its runtime has ended, or it has panicked.
    Aborted,
}

impl Attempts {
    pub(crate) fn new(options: &ConnectionOptions) -> Self {
        Self {
            running: Arc::default(),
            request_timeout: options.request_limit,
            connect_timeout: options.login_timeout(),
        }
    }

    /// Returns what `opened` finds once there is a connection, or the error of the newest attempt. The caller waits
    /// for at most `limit`.
    pub(crate) async fn until_open<T>(
        &self,
        limit: Duration,
        opened: impl Fn() -> Option<T>,
        connect: Connect<'_>,
    ) -> Result<T, Failure> {
        let head_start = limit.max(self.request_timeout) / 2;
        loop {
            let (mut progress, is_own) = {
                // An attempt that succeeds stores its connection before it takes this lock.
                let mut running = self.running();
                if let Some(opened) = opened() {
                    return Ok(opened);
                }
                self.newest(&mut running, head_start, connect)
            };
            let wait = if is_own { limit } else { progress.since.saturating_add(head_start).remaining() };
            match timeout(wait, progress.outcome()).await {
                Ok(Outcome::Failed(failure)) => return Err(failure),
                // The next round finds the connection, or else an attempt to wait for.
                Ok(Outcome::Connected | Outcome::Aborted) | Err(Elapsed { .. }) => {}
            }
        }
    }

    /// Starts an attempt, unless one that is younger than `head_start` is running.
    pub(crate) fn start(&self, head_start: Duration, connect: Connect<'_>) {
        self.newest(&mut self.running(), head_start, connect);
    }

    /// Continues a login in the background after its request has timed out, unless another login is running.
    pub(crate) fn finish(&self, login: BoxFuture<'static, Result<(), Failure>>) {
        let login = Mutex::new(Some(login));
        let take = || login.lock().unwrap_or_else(PoisonError::into_inner).take().expect("one attempt is started");
        self.start(self.connect_timeout, &|_limit| take());
    }

    /// The newest attempt, and whether this call has started it.
    fn newest(&self, running: &mut Vec<Attempt>, head_start: Duration, connect: Connect<'_>) -> (Progress, bool) {
        let now = Moment::now();
        running.retain(|attempt| attempt.is_running(now, self.request_timeout));
        if let Some(newest) = running.last().filter(|newest| now < newest.progress.since.saturating_add(head_start)) {
            return (newest.progress.clone(), false);
        }
        let is_free = |halvings: &u32| running.iter().all(|attempt| attempt.halvings != *halvings);
        let halvings = (0..u32::MAX).find(is_free).expect("few attempts run at once");
        let limit = (self.connect_timeout / 2_u32.saturating_pow(halvings)).max(self.request_timeout);
        let (reporter, report) = watch::channel(None);
        let connecting = connect(limit);
        let all = Arc::downgrade(&self.running);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let outcome = match timeout(limit, connecting).await {
                Ok(Ok(())) => {
                    // Aborts the tasks of all attempts. This one still reports, because it awaits nothing more.
                    if let Some(all) = all.upgrade() {
                        all.lock().unwrap_or_else(PoisonError::into_inner).clear();
                    }
                    Outcome::Connected
                }
                Ok(Err(failure)) => Outcome::Failed(failure),
                Err(_elapsed) => Outcome::Failed(Cause::ConnectTimeout(limit).into()),
            };
            reporter.send_replace(Some(outcome));
        });
        let progress = Progress { since: now, report };
        running.push(Attempt { halvings, until: now.saturating_add(limit), progress: progress.clone(), _task: task });
        (progress, true)
    }

    fn running(&self) -> MutexGuard<'_, Vec<Attempt>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Attempt {
    /// After its timeout, the task has `time_to_report` for its failure.
    fn is_running(&self, now: Moment, time_to_report: Duration) -> bool {
        now < self.until.saturating_add(time_to_report) && !self.progress.has_outcome()
    }
}

impl Progress {
    /// Waits until the attempt has ended.
    async fn outcome(&mut self) -> Outcome {
        match self.report.wait_for(Option::is_some).await {
            Ok(report) => report.clone().expect("it was waited for"),
            Err(_task_is_gone) => Outcome::Aborted,
        }
    }

    fn has_outcome(&self) -> bool {
        // `has_changed` fails once the sender is dropped.
        let task_is_gone = self.report.has_changed().is_err();
        task_is_gone || self.report.borrow().is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Sends requests until there is a connection. `login` says how long a login takes that begins at a given time.
    /// Returns the time that has passed, and the most attempts that ran at once.
    async fn connect(login: fn(Duration) -> Duration) -> (Duration, usize) {
        let (attempts, is_open) = (Attempts::new(&ConnectionOptions::new()), Arc::new(AtomicBool::new(false)));
        let (start, mut most) = (tokio::time::Instant::now(), 0);
        let connect = |_limit| -> BoxFuture<'static, _> {
            let (is_open, login) = (Arc::clone(&is_open), login(start.elapsed()));
            Box::pin(async move {
                sleep(login).await;
                is_open.store(true, Ordering::Relaxed);
                Ok(())
            })
        };
        let opened = || is_open.load(Ordering::Relaxed).then_some(());
        while !matches!(timeout(SECOND, attempts.until_open(SECOND, opened, &connect)).await, Ok(Ok(()))) {
            most = most.max(attempts.running().len());
        }
        (start.elapsed(), most)
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_may_take_longer_than_a_request() {
        assert_eq!(connect(|_| SECOND * 9).await.0.as_secs(), 9);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_address_delays_no_later_attempt_and_few_run_at_once() {
        let (took, most) = connect(|at| if at < SECOND * 65 { SECOND * 1_000 } else { Duration::ZERO }).await;
        assert!(took < SECOND * 66 && most <= 6, "{took:?}, {most}");
    }

    #[test]
    fn an_attempt_whose_runtime_has_ended_is_replaced_at_once() {
        let attempts = Attempts::new(&ConnectionOptions::new());
        let logins = AtomicUsize::new(0);
        let connect = |_limit| -> BoxFuture<'static, _> {
            logins.fetch_add(1, Ordering::Relaxed);
            Box::pin(std::future::pending())
        };
        let head_start = SECOND * 1_000;
        for _ in 0..2 {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
            runtime.block_on(async { attempts.start(head_start, &connect) });
        }
        assert_eq!(logins.into_inner(), 2);
    }
}
