//! Runs the conformance suite with the real clock and with tokio's paused clock.

use std::collections::HashMap;
use std::future::ready;
use std::sync::{Arc, Mutex};

use lock_core::backend::{Backend, Guarantees, async_trait};
use lock_core::{Lazy, Mode};
use lock_memory::Memory;
use lock_testkit::suite::{self, Clock, Fixture};
use tokio::runtime::{Handle, Id};

struct MemoryFixture {
    name: &'static str,
    clock: Clock,
    /// Whether clients connect on first use, through [`Lazy`].
    lazy: bool,
    /// One for each trial, which has its own runtime. Trials in virtual time must not share one: their clocks differ,
    /// and a client whose clock is ahead removes the entries of the others.
    memories: Mutex<HashMap<Id, Memory>>,
}

#[async_trait]
impl Fixture for MemoryFixture {
    fn name(&self) -> &str {
        self.name
    }

    fn guarantees(&self) -> Guarantees {
        Memory::new().guarantees()
    }

    fn supports(&self, mode: Mode) -> bool {
        Memory::new().supports(mode)
    }

    fn clock(&self) -> Clock {
        self.clock
    }

    async fn connect(&self) -> Arc<dyn Backend> {
        let memory =
            self.memories.lock().expect("no trial panics here").entry(Handle::current().id()).or_default().clone();
        if self.lazy { Arc::new(Lazy::new(move || ready(Ok(memory.clone())))) } else { Arc::new(memory) }
    }
}

fn main() {
    let fixture = |name, clock, lazy| -> Arc<dyn Fixture> {
        Arc::new(MemoryFixture { name, clock, lazy, memories: Mutex::default() })
    };
    suite::run_with_variants(
        [
            fixture("memory in virtual time", Clock::Virtual, false),
            fixture("memory on first use", Clock::Virtual, true),
        ],
        [fixture("memory", Clock::Real, false)],
    )
    .exit();
}
