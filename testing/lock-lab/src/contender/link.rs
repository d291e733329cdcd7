use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{ChildStdin, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use lock_clock::Slot;
use lock_testkit::Process;
use lock_testkit::history::History;
use nix::sys::signal::Signal;
use tokio::sync::oneshot;

use super::process::CURRENT_THREAD;
use super::protocol::{Answer, Command, Output, Request};
use super::setup::Setup;
use crate::driver::translator::Translator;
use crate::failure::Failure;
use crate::mutex::lock;

/// The process, and the pipe through which the lab sends it commands.
pub(super) struct Link {
    end: End,
    pub(super) history: History,
    next: AtomicU64,
}

/// What runs the commands.
enum End {
    Ours { process: Process, input: Mutex<ChildStdin>, unanswered: Unanswered },
    Driver(Arc<Translator>),
}

/// The commands that have no answer yet, by their numbers.
type Unanswered = Arc<Mutex<HashMap<u64, oneshot::Sender<Result<Answer, Failure>>>>>;

impl Link {
    /// Starts the process. Without a slot it reads the machine's clocks.
    pub(super) fn start(
        program: &Path,
        slot: Option<&Slot>,
        setup: Setup,
        history: &History,
        name: &str,
    ) -> Result<Self, Failure> {
        let mut command = Process::command(program);
        command.arg("__contender");
        if setup.current_thread {
            command.arg(CURRENT_THREAD);
        }
        command.envs(slot.into_iter().flat_map(Slot::env)).stdin(Stdio::piped()).stdout(Stdio::piped());
        let process = Process::spawn(command)?;
        let input = process.take_stdin().ok_or("a contender has no standard input")?;
        let output = process.take_stdout().ok_or("a contender has no standard output")?;
        let unanswered = Unanswered::default();
        let (answers, events) = (Arc::clone(&unanswered), history.clone());
        thread::Builder::new().name(format!("output of {name}")).spawn(move || {
            for line in BufReader::new(output).lines() {
                // A killed contender may have written half a line.
                let Ok(Ok(line)) = line.map(|line| serde_json::from_str::<Output>(&line)) else { break };
                match line {
                    Output::Event(event) => events.add(event),
                    Output::Answer { id, answer } => {
                        // Sending fails if the lab no longer waits for the answer.
                        let sender = lock(&answers).remove(&id);
                        drop(sender.map(|sender| sender.send(Ok(answer))));
                    }
                }
            }
            // Dropping the senders ends every wait with an error.
            lock(&answers).clear();
        })?;
        Ok(Self::new(End::Ours { process, input: Mutex::new(input), unanswered }, history))
    }

    pub(super) fn to_driver(translator: Translator, history: &History) -> Self {
        Self::new(End::Driver(Arc::new(translator)), history)
    }

    fn new(end: End, history: &History) -> Self {
        Self { end, history: history.clone(), next: AtomicU64::new(1) }
    }

    pub(super) fn stop(&self) -> Result<(), Failure> {
        Ok(match &self.end {
            End::Ours { process, .. } => process.stop(),
            End::Driver(driver) => driver.program.processes().signal(Signal::SIGSTOP),
        }?)
    }

    pub(super) fn cont(&self) -> Result<(), Failure> {
        Ok(match &self.end {
            End::Ours { process, .. } => process.cont(),
            End::Driver(driver) => driver.program.processes().signal(Signal::SIGCONT),
        }?)
    }

    pub(super) fn kill(&self) -> Result<(), Failure> {
        Ok(match &self.end {
            End::Ours { process, .. } => process.kill(),
            End::Driver(driver) => driver.program.processes().kill().map(drop),
        }?)
    }

    pub(super) fn pids(&self) -> Result<Vec<u32>, Failure> {
        Ok(match &self.end {
            End::Ours { process, .. } => vec![process.pid()],
            End::Driver(driver) => driver.program.processes().running()?,
        })
    }

    pub(super) fn has_ended(&self) -> Result<bool, Failure> {
        match &self.end {
            End::Ours { .. } => Ok(false),
            End::Driver(driver) => Ok(driver.program.processes().has_ended()?),
        }
    }

    pub(super) async fn call(&self, command: Command) -> Result<Answer, Failure> {
        self.begin(command)?.answer().await
    }

    pub(super) fn begin(&self, command: Command) -> Result<PendingAnswer, Failure> {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, answer) = oneshot::channel();
        match &self.end {
            End::Ours { input, unanswered, .. } => {
                lock(unanswered).insert(id, sender);
                let mut line = serde_json::to_string(&Request { id, command })?;
                line.push('\n');
                lock(input).write_all(line.as_bytes())?;
            }
            End::Driver(driver) => {
                let driver = Arc::clone(driver);
                // Sending fails if the lab no longer waits for the answer.
                tokio::spawn(async move { drop(sender.send(driver.run(command).await)) });
            }
        }
        Ok(PendingAnswer { id, answer })
    }

    pub(super) fn fresh_name(&self, kind: &str) -> String {
        format!("{kind}-{}", self.next.fetch_add(1, Ordering::Relaxed))
    }
}

/// The answer to a command, which may not have arrived yet.
pub(crate) struct PendingAnswer {
    pub(super) id: u64,
    answer: oneshot::Receiver<Result<Answer, Failure>>,
}

impl PendingAnswer {
    /// Waits for the answer.
    pub(crate) async fn answer(self) -> Result<Answer, Failure> {
        self.answer.await.map_err(|_| "the contender ended before it answered")?
    }

    /// Whether there is an answer, without waiting.
    pub(crate) fn is_answered(&mut self) -> bool {
        // The answer stays in the channel for `answer`.
        !self.answer.is_empty() || self.answer.is_terminated()
    }

    /// Waits for the answer of a write. Returns whether the write was accepted.
    pub(crate) async fn accepted(self) -> Result<bool, Failure> {
        match self.answer().await? {
            Answer::Done => Ok(true),
            Answer::Refused => Ok(false),
            other => Err(format!("unexpected answer to a write: {other:?}").into()),
        }
    }
}
