//! The code that runs in a contender's process. It reads commands from standard input, one JSON object per line, runs
//! each in its own task, and writes events and answers to standard output as they happen.

mod client;
mod held_lock;
mod raw_claim;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io::{BufRead, Write, stdin, stdout};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use lock_core::LockKey;
use lock_memory::Memory;
use lock_testkit::history::{Actor, History};
use nix::time::ClockId;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use self::client::Client;
use self::held_lock::HeldLock;
use self::raw_claim::RawClaim;
use super::protocol::{Answer, Command, LockSpec, Output, Request};
use super::resource::Resource;
use crate::failure::Failure;
use crate::mutex::lock;

/// The argument that makes a contender run everything on one thread.
pub const CURRENT_THREAD: &str = "--current-thread";

/// Runs a contender until its standard input ends. Then this process exits.
///
/// # Errors
///
/// If the runtime cannot be created.
pub fn run(current_thread: bool) -> Result<(), Failure> {
    let mut builder = if current_thread {
        tokio::runtime::Builder::new_current_thread()
    } else {
        tokio::runtime::Builder::new_multi_thread()
    };
    // Two workers, as in a small container.
    let runtime =
        if current_thread { builder.enable_all().build()? } else { builder.worker_threads(2).enable_all().build()? };
    let (lines, mut requests) = mpsc::unbounded_channel();
    thread::spawn(move || {
        for line in stdin().lock().lines() {
            // The lab writes only UTF-8, so an error means that the lab is gone.
            let Ok(line) = line else { break };
            if lines.send(line).is_err() {
                break;
            }
        }
    });
    let runner = Arc::new(CommandRunner::new());
    runtime.block_on(async move {
        while let Some(line) = requests.recv().await {
            match serde_json::from_str::<Request>(&line) {
                Ok(Request { id, command }) => Arc::clone(&runner).start(id, command),
                Err(error) => eprintln!("not a command ({error}): {line}"),
            }
        }
    });
    // Without a shutdown, so locks that are still held end as after a crash.
    std::process::exit(0);
}

/// Runs the lab's commands, and keeps what they create: clients, held locks and claims.
struct CommandRunner {
    history: History,
    memory: Memory,
    clients: Mutex<HashMap<String, Client>>,
    holds: Mutex<HashMap<String, Arc<HeldLock>>>,
    claims: Mutex<HashMap<String, Arc<RawClaim>>>,
    tasks: Mutex<HashMap<u64, JoinHandle<()>>>,
}

impl CommandRunner {
    fn new() -> Self {
        let history = History::with_clock(lab_now);
        history.on_event(|event| send(&Output::Event(event.clone())));
        Self {
            history,
            memory: Memory::new(),
            clients: Mutex::default(),
            holds: Mutex::default(),
            claims: Mutex::default(),
            tasks: Mutex::default(),
        }
    }

    fn start(self: Arc<Self>, id: u64, command: Command) {
        if let Command::Cancel { id: other } = command {
            let task = lock(&self.tasks).remove(&other);
            tokio::spawn(async move {
                if let Some(task) = task {
                    task.abort();
                    // Answer only after the future has been dropped.
                    drop(task.await);
                }
                send(&Output::Answer { id: other, answer: Answer::Cancelled });
                send(&Output::Answer { id, answer: Answer::Done });
            });
            return;
        }
        let runner = Arc::clone(&self);
        let task = tokio::spawn(async move {
            let answer = runner.run(command).await.unwrap_or_else(|error| error_answer(&*error));
            lock(&runner.tasks).remove(&id);
            send(&Output::Answer { id, answer });
        });
        lock(&self.tasks).insert(id, task);
    }

    async fn run(&self, command: Command) -> Result<Answer, Failure> {
        match command {
            Command::Connect { client: name, strategy, urls, limits } => {
                let client = Client::connect(&name, &strategy, urls, limits, &self.memory, &self.history).await?;
                lock(&self.clients).insert(name, client);
                Ok(Answer::Done)
            }
            Command::Acquire { client, spec, within, hold } => self.acquire(&client, &spec, Some(within), hold).await,
            Command::TryAcquire { client, spec, hold } => self.acquire(&client, &spec, None, hold).await,
            Command::Probe { client, spec, bound } => held_lock::probe(&self.client(&client)?, &spec, bound).await,
            Command::Cancel { .. } => unreachable!("it is handled before a task is spawned"),
            Command::Release { hold } => self.held(&hold)?.release().await,
            Command::Drop { hold } => Ok(self.held(&hold)?.drop_guard().await),
            Command::Extend { hold, ttl } => self.held(&hold)?.extend(ttl).await,
            Command::Look { hold } => Ok(self.held(&hold)?.look()),
            Command::Lost { hold } => Ok(self.held(&hold)?.lost().await),
            Command::Read { client, resource } => {
                let actor = self.client(&client)?.actor;
                Ok(Answer::Value { value: resource.read(&actor).await? })
            }
            Command::Write { client, resource, value, hold, gate } => {
                let actor = self.client(&client)?.actor;
                self.write(&actor, &resource, value, hold.as_deref(), gate.as_deref()).await
            }
            Command::Increment { client, resource, hold } => {
                let actor = self.client(&client)?.actor;
                let value = resource.read(&actor).await?;
                self.write(&actor, &resource, value + 1, hold.as_deref(), None).await
            }
            Command::WriteHeld { resource, hold } => self.held(&hold)?.write(&resource).await,
            Command::RawAcquire { client, spec, claim } => {
                let client = self.client(&client)?;
                let claimed = match lock(&self.claims).entry(claim) {
                    Entry::Occupied(earlier) => Arc::clone(earlier.get()),
                    Entry::Vacant(free) => Arc::clone(free.insert(Arc::new(RawClaim::new(&client, &spec)?))),
                };
                Ok(claimed.try_acquire(&client, &spec).await)
            }
            Command::RawRenew { claim, ttl } => self.claimed(&claim)?.renew(ttl).await,
            Command::RawRelease { claim } => self.claimed(&claim)?.release().await,
            Command::RawAbandon { claim } => self.claimed(&claim)?.abandon().await,
            Command::Inspect { client, key } => {
                let backend = Arc::clone(self.client(&client)?.locks.backend());
                Ok(Answer::Holder { held: backend.inspect(&LockKey::new(&*key)?).await?.held })
            }
            Command::ForceRelease { client, key } => {
                let backend = Arc::clone(self.client(&client)?.locks.backend());
                Ok(backend.force_release(&LockKey::new(&*key)?).await?.into())
            }
            Command::Block { time } => {
                thread::sleep(time);
                Ok(Answer::Done)
            }
            Command::Clocks => Ok(Answer::Clocks {
                realtime: nanos(ClockId::CLOCK_REALTIME),
                monotonic: nanos(ClockId::CLOCK_MONOTONIC),
                boottime: nanos(ClockId::CLOCK_BOOTTIME),
                lab: lab_now(),
            }),
        }
    }

    async fn acquire(
        &self,
        client: &str,
        spec: &LockSpec,
        within: Option<Duration>,
        hold: String,
    ) -> Result<Answer, Failure> {
        let (answer, held) = held_lock::acquire(&self.client(client)?, spec, within).await?;
        if let Some(held) = held {
            lock(&self.holds).insert(hold, Arc::new(held));
        }
        Ok(answer)
    }

    async fn write(
        &self,
        actor: &Actor,
        resource: &Resource,
        value: u64,
        hold: Option<&str>,
        gate: Option<&str>,
    ) -> Result<Answer, Failure> {
        if let Resource::Row(row) = resource {
            let held = self.held(hold.ok_or("only the holder of a lock writes to a row")?)?;
            return held.write_row(actor, row, value).await;
        }
        let token = match hold {
            Some(hold) => self.held(hold)?.token().await,
            None => None,
        };
        while gate.is_some_and(|gate| !Path::new(gate).exists()) {
            tokio::time::sleep(Duration::from_millis(3)).await;
        }
        let accepted = resource.write(actor, value, token).await?;
        Ok(if accepted { Answer::Done } else { Answer::Refused })
    }

    fn client(&self, name: &str) -> Result<Client, Failure> {
        lock(&self.clients).get(name).cloned().ok_or_else(|| format!("there is no client `{name}`").into())
    }

    fn held(&self, name: &str) -> Result<Arc<HeldLock>, Failure> {
        lock(&self.holds).get(name).cloned().ok_or_else(|| format!("there is no hold `{name}`").into())
    }

    fn claimed(&self, name: &str) -> Result<Arc<RawClaim>, Failure> {
        lock(&self.claims).get(name).cloned().ok_or_else(|| format!("there is no claim `{name}`").into())
    }
}

fn error_answer(error: &(dyn std::error::Error + Send + Sync + 'static)) -> Answer {
    match error.downcast_ref::<lock_core::Error>() {
        Some(error) => Answer::error(error),
        None => Answer::Error { kind: "Lab".into(), without_effect: false, text: error.to_string() },
    }
}

/// The clock of the history, the same in all processes. The preloaded shim changes it by the common offset only.
fn lab_now() -> u64 {
    nanos(ClockId::CLOCK_MONOTONIC_RAW)
}

fn nanos(clock: ClockId) -> u64 {
    let time = clock.now().expect("Linux has had this clock since 2.6.39");
    u64::try_from(Duration::from(time).as_nanos()).expect("it is before the year 2554")
}

fn send(line: &Output) {
    let mut text = serde_json::to_string(line).expect("every output can be written as JSON");
    text.push('\n');
    let mut out = stdout().lock();
    // An error means that the lab is gone. Then it does not need the output.
    drop(out.write_all(text.as_bytes()).and_then(|()| out.flush()));
}
