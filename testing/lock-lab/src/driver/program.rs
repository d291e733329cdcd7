//! A running driver, and the lines that the lab exchanges with it.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{ChildStderr, ChildStdout, Command, Stdio};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use lock_clock::Slot;
use tokio::sync::{mpsc, watch};

use super::processes::Processes;
use super::{BadDriver, Driver, within};
use crate::failure::Failure;
use crate::mutex::lock;

/// How long a driver may take to start, or to answer a command that does not wait.
pub(super) const ANSWER_LIMIT: Duration = Duration::from_secs(30);

/// The standard output of a driver.
type Lines = mpsc::Receiver<String>;

/// A driver that has printed `ready`. Dropping it kills its processes.
#[derive(Debug)]
pub struct Program {
    pub(super) driver: Driver,
    processes: Mutex<Processes>,
    /// Locked from a command until its answer.
    lines: tokio::sync::Mutex<Lines>,
    /// The end of its standard error.
    errors: watch::Receiver<Vec<u8>>,
    limit: Duration,
}

/// The answer to `try`, `acquire`, `release` or `held`.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Ok,
    Busy,
    Lost,
    /// The whole line, fit for a terminal.
    Error(String),
}

impl Program {
    /// Starts a driver for the servers at these URLs. Without a slot it reads the machine's clocks.
    ///
    /// # Errors
    ///
    /// [`BadDriver`] if it does not print `ready`.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: its processes end with the future.
    pub async fn start(
        driver: &Driver,
        urls: &[String],
        lease: Duration,
        slot: Option<&Slot>,
    ) -> Result<Self, Failure> {
        let mut command = Command::new(&driver.command[0]);
        command.args(&driver.command[1..]).arg(driver.address(urls)).arg(lease.as_millis().to_string());
        // Python would keep the answers in a buffer.
        command.current_dir(&driver.folder).env("PYTHONUNBUFFERED", "1").envs(slot.into_iter().flat_map(Slot::env));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut processes = Processes::start(&mut command)
            .map_err(|error| BadDriver::new(driver, format!("cannot start {}: {error}", driver.command[0])))?;
        let lines = read_lines(processes.first.stdout.take().ok_or("a driver has no standard output")?).into();
        let errors = read_errors(processes.first.stderr.take().ok_or("a driver has no standard error")?);
        let program = Self { driver: driver.clone(), processes: processes.into(), lines, errors, limit: ANSWER_LIMIT };
        let problem = match within(ANSWER_LIMIT, async { program.lines.lock().await.recv().await }).await {
            Some(Some(line)) if line == "ready" => return Ok(program),
            Some(Some(line)) if BYTE_ORDER_MARKS.iter().any(|mark| line.starts_with(mark)) => {
                "printed a byte-order mark before `ready`; make it write UTF-8 without one".to_owned()
            }
            Some(Some(line)) => format!("printed `{}` instead of `ready`; {ONLY_ANSWERS}", shown(&line)),
            Some(None) => format!("{} before it printed `ready`", program.end().await?),
            None => format!("did not print `ready` within {ANSWER_LIMIT:?}; build it first, and flush each line"),
        };
        Err(program.fail(&problem).await)
    }

    /// How long each of `count` pairs of an acquire and a release takes, by the driver's own clock.
    ///
    /// # Errors
    ///
    /// [`BadDriver`] if it does not answer with as many numbers.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: the next command would get this answer.
    pub async fn time(&self, key: &str, count: usize) -> Result<Vec<Duration>, Failure> {
        match self.numbers("time", &format!("{key} {count}"), count).await? {
            Ok(times) => Ok(times.into_iter().map(Duration::from_nanos).collect()),
            Err(error) => Err(self.fail(&format!("answered `time` with `{error}`")).await),
        }
    }

    /// Sends a line as it is, and does not wait for its answer.
    pub fn send(&self, line: &str) {
        if let Some(input) = &mut self.processes().first.stdin {
            // If the driver no longer reads, the missing answer gives the better error.
            drop(input.write_all(format!("{line}\n").as_bytes()));
        }
    }

    /// The answer to a command that was [sent](Self::send), or `None` if the driver is silent for `limit`.
    ///
    /// # Errors
    ///
    /// [`BadDriver`] if it ends.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the next call gets the answer.
    pub async fn answer_within(&self, command: &str, limit: Duration) -> Result<Option<String>, Failure> {
        self.receive(&mut *self.lines.lock().await, command, limit).await
    }

    /// Sends an optional command. Returns its `count` numbers, or the line with its error.
    pub(super) async fn numbers(
        &self,
        command: &str,
        key: &str,
        count: usize,
    ) -> Result<Result<Vec<u64>, String>, Failure> {
        let line = self.exchange(command, key).await?;
        // SQLite, which checks the tokens, has signed numbers.
        let number = |word: &str| u64::try_from(word.parse::<i64>().ok()?).ok();
        match line.split_whitespace().map(number).collect::<Option<Vec<_>>>() {
            Some(numbers) if numbers.len() == count => Ok(Ok(numbers)),
            _ if is_error(&line) => Ok(Err(shown(&line))),
            _ if count == 1 => Err(self.wrong_answer(command, &line, "a whole number").await),
            _ => Err(self.wrong_answer(command, &line, &format!("{count} whole numbers")).await),
        }
    }

    /// Sends `try`, `acquire`, `release` or `held`. If the future is dropped, the driver can take no further command.
    pub(super) async fn ask(&self, command: &str, key: &str) -> Result<Reply, Failure> {
        let line = self.exchange(command, key).await?;
        match (command, &*line) {
            (_, "ok") => Ok(Reply::Ok),
            ("try" | "acquire", "busy") => Ok(Reply::Busy),
            ("release" | "held", "lost") => Ok(Reply::Lost),
            _ if is_error(&line) => Ok(Reply::Error(shown(&line))),
            ("release" | "held", _) => Err(self.wrong_answer(command, &line, "`ok`, `lost`").await),
            _ => Err(self.wrong_answer(command, &line, "`ok`, `busy`").await),
        }
    }

    /// Its processes, to pause or kill them.
    pub fn processes(&self) -> MutexGuard<'_, Processes> {
        lock(&self.processes)
    }

    /// Kills the driver. Returns an error with this problem, and with the end of its standard error.
    pub async fn fail(&self, problem: &str) -> Failure {
        if let Err(error) = self.processes().kill() {
            return error.into();
        }
        let mut errors = self.errors.clone();
        within(self.limit, async { while errors.changed().await.is_ok() {} }).await;
        let text = String::from_utf8_lossy(&errors.borrow()).into_owned();
        let lines: Vec<_> = text.trim().lines().map(shown).collect();
        let heading = if lines.is_empty() { "" } else { "\nIts standard error ends with:\n" };
        BadDriver::new(&self.driver, format!("{problem}{heading}{}", lines.join("\n"))).into()
    }

    async fn exchange(&self, command: &str, key: &str) -> Result<String, Failure> {
        let mut lines = self.lines.lock().await;
        if let Ok(line) = lines.try_recv() {
            return Err(self.fail(&format!("printed `{}` without a command; {ONLY_ANSWERS}", shown(&line))).await);
        }
        self.send(&format!("{command} {}", self.driver.lock_name(key)));
        if let Some(line) = self.receive(&mut lines, command, self.limit).await? {
            return Ok(line);
        }
        let silence = format!("did not answer `{command}` within {:?}", self.limit);
        Err(self.fail(&format!("{silence}; it hangs, or does not flush each line")).await)
    }

    async fn receive(&self, lines: &mut Lines, command: &str, limit: Duration) -> Result<Option<String>, Failure> {
        let Some(received) = within(limit, lines.recv()).await else { return Ok(None) };
        match received {
            Some(line) => Ok(Some(line)),
            None => Err(self.fail(&format!("{} before it answered `{command}`", self.end().await?)).await),
        }
    }

    async fn wrong_answer(&self, command: &str, line: &str, right: &str) -> Failure {
        let line = shown(line);
        self.fail(&format!("answered `{command}` with `{line}` instead of {right} or `error`; {ONLY_ANSWERS}")).await
    }

    /// Says how a driver has ended whose output is closed.
    async fn end(&self) -> Result<String, Failure> {
        let ended = async {
            loop {
                if let Some(status) = self.processes().first.try_wait()? {
                    return Ok(format!("ended ({status})"));
                }
                tokio::time::sleep(Duration::from_millis(3)).await;
            }
        };
        within(self.limit, ended).await.unwrap_or_else(|| Ok("closed its standard output".to_owned()))
    }
}

const ONLY_ANSWERS: &str = "print other things to standard error";

/// Those of UTF-8 and UTF-16, as they look when they are read as UTF-8.
const BYTE_ORDER_MARKS: [&str; 3] = ["\u{feff}", "\u{fffd}\u{fffd}r\0", "\u{fffd}\u{fffd}\0r"];

fn is_error(line: &str) -> bool {
    line.starts_with("error")
}

/// The beginning of a driver's line, without invisible characters.
fn shown(line: &str) -> String {
    let escaped = |letter: char| match letter {
        '\u{feff}' => "<byte-order mark>".to_owned(),
        _ if letter.is_control() => letter.escape_debug().to_string(),
        _ => letter.into(),
    };
    line.chars().take(300).map(escaped).collect()
}

fn read_lines(output: ChildStdout) -> Lines {
    const LONGEST: u64 = 1 << 20;

    let (sender, lines) = mpsc::channel(1);
    thread::spawn(move || {
        let (mut output, mut line) = (BufReader::new(output), Vec::new());
        while matches!(output.by_ref().take(LONGEST).read_until(b'\n', &mut line), Ok(1..))
            && sender.blocking_send(String::from_utf8_lossy(&line).trim().to_owned()).is_ok()
        {
            line.clear();
        }
    });
    lines
}

fn read_errors(mut output: ChildStderr) -> watch::Receiver<Vec<u8>> {
    const KEPT: usize = 2_000;

    let (sender, errors) = watch::channel(Vec::new());
    thread::spawn(move || {
        let mut buffer = [0; KEPT];
        while let Ok(length @ 1..) = output.read(&mut buffer) {
            sender.send_modify(|kept| {
                kept.extend(&buffer[..length]);
                kept.drain(..kept.len().saturating_sub(KEPT));
            });
        }
    });
    errors
}

#[cfg(test)]
mod tests {
    use lock_testkit::support::block_until;
    use nix::sys::signal::Signal;

    use super::*;
    use crate::driver::LONG_LEASE;
    use crate::strategy::kind::Store;

    /// The state of a process, unless it has ended.
    fn state(pid: &str) -> Option<char> {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        stat.rsplit_once(") ")?.1.chars().next().filter(|state| !"ZX".contains(*state))
    }

    #[tokio::test]
    async fn a_driver_that_hangs_is_paused_and_killed_with_all_that_it_has_started() {
        // One child leaves the group, and the other one loses its environment.
        let script = "echo ready; read _; setsid sleep 600 & a=$!; env -i sleep 600 & echo $$ $a $!; wait; :";
        let driver = Driver::of_shell("mine", Store::Redis, script);
        let mut program = Program::start(&driver, &[String::new()], LONG_LEASE, None).await.unwrap();
        let pids = program.exchange("pids", "").await.unwrap();
        let sleeps = |pid| state(pid) == Some('S');
        block_until("all sleep", || pids.split(' ').all(sleeps));
        program.processes().signal(Signal::SIGSTOP).unwrap();
        block_until("all are paused", || pids.split(' ').all(|pid| state(pid) == Some('T')));

        program.limit = Duration::from_millis(100);
        let error = program.ask("try", "a").await.unwrap_err().to_string();
        assert!(error.starts_with("the driver `mine` did not answer `try` within 100ms"), "{error}");
        block_until("all have ended", || pids.split(' ').all(|pid| state(pid).is_none()));
    }
}
