//! What `tokio-postgres` logs.

use std::sync::Mutex;

use lock_core::backend::Backend as _;
use tracing::subscriber::{NoSubscriber, set_default};
use tracing::{Dispatch, dispatcher};

use crate::fixture::{Fixture, patient};

/// Keeps the records that a bridge from `log` would pass to the subscriber of the current thread.
struct Bridge(Mutex<String>);

impl log::Log for Bridge {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        !dispatcher::get_default(Dispatch::is::<NoSubscriber>)
    }

    fn log(&self, record: &log::Record<'_>) {
        if self.enabled(record.metadata()) {
            self.0.lock().unwrap().push_str(&record.args().to_string());
        }
    }

    fn flush(&self) {}
}

#[tokio::test]
async fn no_key_reaches_the_subscriber() {
    static BRIDGE: Bridge = Bridge(Mutex::new(String::new()));
    assert!(log::set_logger(&BRIDGE).is_ok());
    log::set_max_level(log::LevelFilter::Debug);
    let _subscriber = set_default(tracing_subscriber::registry());
    let fixture = Fixture::start().await;
    for is_text in [false, true] {
        fixture.lease_with(patient().with_pooler(is_text)).await.list("patient/42").await.unwrap();
    }
    let logged = BRIDGE.0.lock().unwrap().clone();
    assert!(logged.contains("executing statement") && !logged.contains("patient/42"), "{logged}");
}
