//! Repeats a play that depends on time, but only if the machine was demonstrably too slow for it.

use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::thread;
use std::time::Duration;

use lock_core::Moment;
use lock_stores::Failure;
use lock_testkit::repetition;

use crate::block_on;
use crate::store::{Client, Servers, fresh_key, patient};

const TRIES: usize = 3;
const TICK: Duration = Duration::from_millis(50);

/// Returns the first result of `play` that counts. An error does not count if an undisturbed client needed more than
/// `too_slow` for a free lock at the same time; an idle machine needs a few milliseconds. So `play` returns an error
/// for what a slow machine can cause, and panics for everything else.
pub(crate) fn judged<T>(
    servers: &Servers,
    too_slow: Duration,
    mut play: impl FnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut excused = Vec::new();
    while excused.len() < TRIES {
        let (client, (playing, ended)) = (servers.client(), channel());
        let (result, slowest) = thread::scope(|scope| {
            let probing = scope.spawn(move || block_on(probe(&client, ended)));
            let result = (play(), playing).0;
            (result, probing.join().expect("the probe does not panic"))
        });
        match (result, slowest?) {
            (Err(error), slowest) if slowest > too_slow => {
                let what = format!("a play with {}", servers.client().strategy);
                repetition::report(what, format_args!("a probe took {slowest:.1?}, and {error}"));
                excused.push(format!("{error} (a probe took {slowest:.1?})"));
            }
            (Err(error), slowest) => return Err(format!("{error} (no probe took more than {slowest:.1?})").into()),
            (result, _) => return result,
        }
    }
    Err(format!("this machine is too slow to judge: {excused:?}").into())
}

/// The longest time that it took to wake up, and to acquire and release a free lock.
async fn probe(client: &Client, ended: Receiver<()>) -> Result<Duration, Failure> {
    let (locks, key) = (client.connect(patient()).await?, fresh_key());
    let (mut slowest, mut due) = (Duration::ZERO, Moment::now());
    loop {
        let is_last = ended.try_recv() == Err(TryRecvError::Disconnected);
        locks.lock(&key)?.run(async |_| ()).await?;
        slowest = slowest.max(Moment::now().saturating_duration_since(due));
        if is_last {
            locks.shutdown().await?;
            return Ok(slowest);
        }
        due = Moment::now().saturating_add(TICK);
        tokio::time::sleep(TICK).await;
    }
}
