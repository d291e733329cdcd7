//! Tests of the log: one warning for each lost lock, the message of a panic, and hashed keys.

use std::fmt::Write;
use std::sync::{Arc, Mutex};

use tracing::field::{Field, Visit};
use tracing::subscriber::{DefaultGuard, set_default};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber, span};

use super::store::{Step, Store};
use super::{TTL, locks, locks_with, ms, pass};
use crate::{Lease, Options, Release};

/// Collects the log events of this level and above, and the fields of spans.
#[derive(Clone, Debug)]
pub(super) struct Log(Level, Arc<Mutex<Vec<String>>>);

impl Log {
    pub(super) fn new(level: Level) -> Self {
        Self(level, Arc::default())
    }

    /// Collects what this thread logs, until the result is dropped.
    ///
    /// While a process has only one subscriber, an event that a thread without a subscriber is the first to log stays
    /// disabled for all threads (`tracing_core::callsite`). So this creates two.
    pub(super) fn start(&self) -> (Dispatch, DefaultGuard) {
        (Dispatch::new(self.clone()), set_default(self.clone()))
    }

    pub(super) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.1.lock().unwrap())
    }
}

struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        write!(self.0, "{field}={value:?} ").unwrap();
    }
}

impl Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= self.0
    }

    fn new_span(&self, span: &span::Attributes<'_>) -> span::Id {
        let mut line = Line(format!("{} span {} ", span.metadata().level(), span.metadata().name()));
        span.record(&mut line);
        self.1.lock().unwrap().push(line.0);
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut line = Line(format!("{} ", event.metadata().level()));
        event.record(&mut line);
        self.1.lock().unwrap().push(line.0);
    }

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

#[tokio::test(start_paused = true)]
async fn each_loss_of_a_renewed_lease_is_one_warning_with_key_reason_and_last_error() {
    let log = Log::new(Level::WARN);
    let _default = log.start();
    let store = Store::new();
    let locks = locks(&store);

    let guard = locks.lock("expired").unwrap().acquire().await.unwrap();
    store.always("renew", Step::Refused);
    guard.lost().await;
    pass(TTL).await;
    let lines = log.take();
    assert_eq!(lines.len(), 1, "{lines:?}");
    for part in ["WARN", "key=expired", "deadline passed", "refused by the script"] {
        assert!(lines[0].contains(part), "{part}: {lines:?}");
    }
    store.always("renew", Step::Answer);

    let guard = locks.lock("taken").unwrap().acquire().await.unwrap();
    store.seize("taken", TTL * 100);
    // No task waits for the loss, so the keeper has to notice it.
    pass(TTL).await;
    let lines = log.take();
    assert!(lines.len() == 1 && lines[0].contains("key=taken") && lines[0].contains("no longer holds it"), "{lines:?}");
    assert_eq!(guard.release().await.unwrap(), Release::NotHeld);

    // An expected end is not logged.
    let fixed = locks.lock("fixed").unwrap().with_lease(Lease::fixed(TTL)).acquire().await.unwrap();
    fixed.lost().await;
    let shut_down = locks.lock("shut down").unwrap().acquire().await.unwrap();
    drop(locks.lock("dropped").unwrap().acquire().await.unwrap());
    locks.shutdown().await.unwrap();
    assert!(!shut_down.is_held());
    assert_eq!(log.take(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_loss_that_only_the_release_reveals_is_one_warning() {
    let log = Log::new(Level::WARN);
    let _default = log.start();
    for way in ["release", "drop", "run", "release_after", "shutdown"] {
        for first in [Step::Answer, Step::Refused] {
            let store = Store::new();
            let locks = locks(&store);
            let guard = locks.lock("k").unwrap().acquire().await.unwrap();
            store.seize("k", TTL * 100);
            store.script("release", [first]);
            match way {
                "release" => assert_eq!(guard.release().await.unwrap(), Release::NotHeld),
                "drop" => drop(guard),
                "run" => assert!(guard.run(async |_| ()).await.is_err()),
                "release_after" => assert_eq!(guard.release_after(TTL).await.unwrap(), Release::NotHeld),
                _ => locks.shutdown().await.unwrap(),
            }
            pass(TTL * 2).await;
            let lines = log.take();
            assert!(lines.len() == 1 && lines[0].contains("a lock is lost"), "{way}, {first:?}: {lines:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_that_is_repeated_or_late_reveals_no_loss() {
    let log = Log::new(Level::WARN);
    let _default = log.start();
    for first in [Step::ReplyLost(ms(10)), Step::Slow(TTL * 2, ms(0))] {
        let store = Store::new();
        store.script("release", [first]);
        drop(locks(&store).lock("k").unwrap().acquire().await.unwrap());
        pass(TTL * 3).await;
        assert_eq!(log.take(), [""; 0], "{first:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_the_backend_is_logged_with_its_message() {
    let log = Log::new(Level::WARN);
    let _default = log.start();
    let store = Store::new();
    let guard = locks(&store).lock("k").unwrap().acquire().await.unwrap();
    store.script("renew", [Step::Panic]);
    pass(ms(500)).await;
    let lines = log.take();
    assert!(lines.len() == 1 && lines[0].contains("panic of the script"), "{lines:?}");
    assert!(guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn with_hashed_keys_no_event_contains_the_key() {
    let log = Log::new(Level::TRACE);
    let _default = log.start();
    let store = Store::new();
    let locks = locks_with(&store, Options::new().with_hashed_keys(true));
    let lock = locks.lock("mail/ann@example.org").unwrap();
    let guard = lock.acquire().await.unwrap();
    assert!(lock.acquire_within(TTL / 2).await.is_err());
    store.always("renew", Step::Refused);
    guard.lost().await;
    store.always("release", Step::Refused);
    guard.run(async |_| ()).await.unwrap_err();
    store.always("acquire", Step::Refused);
    lock.acquire().await.unwrap_err();
    pass(TTL * 3).await;

    let lines = log.take();
    // printf mail/ann@example.org | sha256sum | cut -c 1-16
    let hash = "e2314cf57fe70b4d";
    assert!(lines.iter().all(|line| line.contains(hash) && !line.contains("ann")), "{lines:#?}");
    let texts = [
        "a lock is held",
        "waiting for a lock",
        "a lock is not acquired",
        "a renewal failed",
        "a lock is lost",
        "not released within the ttl",
    ];
    for text in texts {
        assert!(lines.iter().any(|line| line.contains(text)), "{text}: {lines:#?}");
    }
    // The texts of errors contain keys, too.
    assert!(lines.iter().any(|line| line.contains(&format!("acquire `{hash}`"))), "{lines:#?}");
}
