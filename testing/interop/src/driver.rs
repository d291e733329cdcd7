//! Lets a trial, which is not async, command the lab's [`Program`]. Any failure is a panic.

use std::sync::LazyLock;
use std::time::Duration;

use lock_lab::driver::Program;
use lock_lab::failure::Failure;
use tokio::runtime::Runtime;

/// The timeout for an answer. It is long enough for a busy machine, and shorter than the long lease of the trials.
const ANSWER_LIMIT: Duration = Duration::from_secs(60);

/// A driver that has started and is connected.
#[derive(Debug)]
pub(crate) struct Driver {
    pub(crate) program: Program,
    /// What every lock's name begins with.
    prefix: &'static str,
    last_command: &'static str,
}

impl Driver {
    pub(crate) fn start(
        driver: &lock_lab::driver::Driver,
        urls: &[String],
        lease: Duration,
        prefix: &'static str,
    ) -> Self {
        Self { program: block_on(Program::start(driver, urls, lease, None)), prefix, last_command: "" }
    }

    /// Sends a command about a lock and waits for its answer.
    pub(crate) fn ask(&mut self, command: &'static str, name: &str) -> String {
        self.send(command, name);
        self.answer()
    }

    /// Sends a command without waiting for the answer.
    pub(crate) fn send(&mut self, command: &'static str, name: &str) {
        self.program.send(&format!("{command} {}{name}", self.prefix));
        self.last_command = command;
    }

    /// Waits for the answer to the last command.
    pub(crate) fn answer(&mut self) -> String {
        block_on(async {
            match self.program.answer_within(self.last_command, ANSWER_LIMIT).await? {
                Some(answer) => Ok(answer),
                None => Err(self.program.fail(&format!("did not answer within {ANSWER_LIMIT:?}")).await),
            }
        })
    }

    /// Checks that no answer arrives during `time`.
    pub(crate) fn stays_silent_for(&mut self, time: Duration) {
        assert_eq!(block_on(self.program.answer_within(self.last_command, time)), None, "the driver should still wait");
    }
}

fn block_on<T>(call: impl Future<Output = Result<T, Failure>>) -> T {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

    RUNTIME.block_on(call).unwrap_or_else(|error| panic!("{error}"))
}
