//! Worker processes, and their reports. All workers of a test write to one pipe, so their reports have one order.

use std::io::{self, BufRead, BufReader, PipeWriter, Write};
use std::process::Stdio;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use std::{env, panic, process, thread};

use lock_clock::Slot;
use lock_core::Moment;
use lock_stores::Failure;
use lock_testkit::Process;
use lock_testkit::support::TEST_LIMIT;
use serde::Serialize;
use serde::de::DeserializeOwned;

const TICK: Duration = Duration::from_millis(10);

/// Starts the workers of one role, and collects their reports of the type `R`.
pub(crate) struct Fleet<R> {
    role: &'static str,
    pipe: PipeWriter,
    lines: Receiver<io::Result<String>>,
    reports: Vec<R>,
}

impl<R: DeserializeOwned> Fleet<R> {
    pub(crate) fn new(role: &'static str) -> io::Result<Self> {
        let ((output, pipe), (sender, lines)) = (io::pipe()?, channel());
        thread::spawn(move || BufReader::new(output).lines().try_for_each(|line| sender.send(line)));
        Ok(Self { role, pipe, lines, reports: Vec::new() })
    }

    /// Without a slot, the worker reads the machine's clocks.
    pub(crate) fn start(&self, setup: &impl Serialize, slot: Option<&Slot>) -> Result<Process, Failure> {
        let mut command = Process::command(env::current_exe()?);
        command.arg(self.role).arg(serde_json::to_string(setup)?).envs(slot.into_iter().flat_map(Slot::env));
        command.stdin(Stdio::piped()).stdout(self.pipe.try_clone()?);
        Ok(Process::spawn(command)?)
    }

    /// The reports so far. It panics if a worker has failed.
    pub(crate) fn reports(&mut self) -> &[R] {
        self.reports.extend(self.lines.try_iter().map(parse::<R>));
        &self.reports
    }

    /// Waits until `find` finds something in the reports, or fails after [`TEST_LIMIT`].
    pub(crate) fn wait_for<T>(&mut self, what: &str, mut find: impl FnMut(&[R]) -> Option<T>) -> Result<T, Failure> {
        let end = Moment::now().saturating_add(TEST_LIMIT);
        while !end.remaining().is_zero() {
            if let Some(found) = find(self.reports()) {
                return Ok(found);
            }
            thread::sleep(TICK);
        }
        Err(format!("expected within {TEST_LIMIT:?}: {what}").into())
    }

    /// Kills the workers, and returns all reports.
    pub(crate) fn end(self, workers: Vec<Process>) -> Vec<R> {
        drop((workers, self.pipe));
        self.reports.into_iter().chain(self.lines.iter().map(parse)).collect()
    }
}

/// The program of a worker. An error or a panic fails its test.
pub(crate) fn play<S: DeserializeOwned>(setup: &str, work: impl AsyncFnOnce(S) -> Result<(), Failure>) {
    fn fail(message: &impl ToString) {
        send(&Err::<(), _>(message.to_string()));
        process::exit(1);
    }

    panic::set_hook(Box::new(|panic| fail(panic)));
    if let Err(error) = crate::block_on(work(serde_json::from_str(setup).expect("the test has written the setup"))) {
        fail(&error);
    }
}

/// Sends a report of this worker to its test.
pub(crate) fn report(report: &impl Serialize) {
    send(&Ok::<_, String>(report));
}

/// One short write is atomic, even if the worker is killed (pipe(7)).
fn send(message: &impl Serialize) {
    let line = serde_json::to_string(message).expect("a report is plain data") + "\n";
    if io::stdout().write_all(line.as_bytes()).is_err() {
        // The test has ended.
        process::exit(1);
    }
}

fn parse<R: DeserializeOwned>(line: io::Result<String>) -> R {
    let report: Result<R, String> = serde_json::from_str(&line.expect("the pipe can be read")).expect("it is a report");
    report.unwrap_or_else(|failure| panic!("a worker has failed: {failure}"))
}
