//! Properties of what we write as SQL, and of what we read back. Where only the server can judge, they start one.

mod addresses;
mod quoting;
mod reading;
mod waking;

use lock_testkit::PostgresServer;
use lock_testkit::support::TEST_LIMIT;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{RngSeed, TestRunner};
use sqlx::{Connection as _, PgConnection};
use tokio::runtime::Runtime;

use crate::{Lease, LeaseOptions};

/// What SQL, its patterns and arrays, our templates or our messages treat specially.
const SPECIAL: &[&str] = &[
    "'",
    "''",
    "\"",
    "\\",
    "\\\\",
    "\\'",
    "\\n",
    "\\x00",
    "%",
    "_",
    "$1",
    "$$",
    "--",
    "/*",
    ";",
    ",",
    " ",
    "{",
    "}",
    "NULL",
    "hasp_",
    "a",
    "A",
    "ä",
    "a\u{308}",
    "🔒",
    "\u{10ffff}",
];

fn seeded() -> ProptestConfig {
    ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() }
}

/// Up to `most` special or `further` parts in a row, and at least one. Without `further`, it is a valid key.
fn text(further: &[&'static str], most: usize) -> impl Strategy<Value = String> + use<> {
    let further = if further.is_empty() { SPECIAL } else { further };
    let part = prop_oneof![3 => select(SPECIAL), 1 => select(further.to_vec())];
    prop::collection::vec(part, 1..=most).prop_map(|parts| parts.concat())
}

struct Fixture {
    runtime: Runtime,
    server: PostgresServer,
}

impl Fixture {
    fn start() -> Self {
        Self { runtime: Runtime::new().unwrap(), server: PostgresServer::start().unwrap() }
    }

    /// Sets whether new sessions take a backslash in a plain literal for an ordinary character.
    fn conform(&self, setting: &str) {
        self.server.query(&format!("ALTER ROLE hasp SET standard_conforming_strings = {setting}")).unwrap();
    }

    /// A client whose tables exist.
    async fn lease(&self, options: LeaseOptions) -> Lease {
        let lease = Lease::connect_with(&self.server.url(), options.with_request_limit(TEST_LIMIT)).await.unwrap();
        lease.migrate().await.unwrap();
        lease
    }

    async fn connection(&self) -> PgConnection {
        PgConnection::connect(&self.server.url()).await.unwrap()
    }

    /// Checks `property` for as many inputs as `cases`. It fails by a panic.
    #[track_caller]
    fn check<S: Strategy>(&self, cases: u32, inputs: &S, property: impl AsyncFn(S::Value)) {
        let mut runner = TestRunner::new(ProptestConfig { cases, max_shrink_iters: 50, ..seeded() });
        let checked = runner.run(inputs, |input| {
            self.runtime.block_on(property(input));
            Ok(())
        });
        checked.unwrap();
    }
}
