//! The process that holds the lock. It starts the command, and stops it before the lease ends.
//!
//! It is the subreaper of the command: processes that the command leaves behind become its children, so that it can
//! find and stop them. If the launcher is killed, it stops the command and releases the lock.

mod remainder;

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::RawFd;
use std::time::Duration;

use lock_core::{Locks, Moment};
use nix::sys::prctl::set_child_subreaper;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::{Pid, close, getpgid};
use tokio::time::{sleep, timeout};

use super::command::StartedCommand;
use super::connecting::connect;
use super::events::{Event, Events, Exit};
use super::held::{Found, Held};
use super::launcher::{CANNOT_SUSPEND, LAUNCHER, release_pipes};
use super::once::Record;
use super::progress::Progress;
use super::stopping::{StopTimes, reason};
use super::terminal::Terminal;
use super::{OnLost, Options, descendants};
use crate::acquire::{Client, Waiter};
use crate::failure::{self, Failure};
use crate::store::Store;
use crate::{duration, runtime};

/// How long after the end of the command a signal still counts as its cause. A service manager signals one process
/// after another, and the command may be the first.
const LATE_SIGNAL: Duration = Duration::from_millis(100);

/// How long signals are deferred while a successful run is being recorded. `docker stop` kills after 10 s.
const DEFER_SIGNALS_FOR: Duration = Duration::from_secs(5);

/// The least time that the program waits at its end for a store that does not answer.
const MIN_CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long `--restart` waits after a loss or a failure, so that another client can take over.
const PAUSE: Duration = Duration::from_secs(1);

/// `launcher` is the value of [`LAUNCHER`].
pub(super) fn run(options: Options, store: Store, launcher: &str) -> Result<u8, Failure> {
    let failed = |error: io::Error| Failure::of_system("cannot prepare the process that holds the lock", &error);
    let (passed_on, launcher) = inherit(launcher).map_err(failed)?;
    let events = Events::of_launcher(passed_on).map_err(failed)?;
    let Ok(job) = getpgid(Some(launcher)) else {
        // The launcher was killed.
        return Ok(Exit::Signal(Signal::SIGKILL).code());
    };
    set_child_subreaper(true).map_err(|error| failed(error.into()))?;
    // The main thread must start the command, because the kernel kills the command when its parent thread ends.
    let runtime = runtime::new().map_err(failed)?;
    let terminal = Terminal::open(job);
    let supervisor = Supervisor {
        options,
        store,
        events,
        launcher,
        job,
        terminal,
        is_suspended: false,
        had_terminal: false,
        needs_terminal: false,
        end_requested: None,
        progress: Progress::default(),
    };
    runtime::finish(runtime, supervisor.run())
}

/// Returns the pipe from which this process reads signals, and the process id of the launcher.
fn inherit(launcher: &str) -> io::Result<(File, Pid)> {
    let invalid = || io::Error::new(ErrorKind::InvalidInput, format!("{LAUNCHER} is set to `{launcher}`"));
    let (pipe, pid) = launcher.split_once(' ').ok_or_else(invalid)?;
    let pipe = pipe.parse::<RawFd>().map_err(|_| invalid())?;
    let pid = pid.parse().map_err(|_| invalid())?;
    // The command must not inherit the pipe. Reopening it sets close-on-exec.
    let passed_on = File::open(format!("/proc/self/fd/{pipe}"))?;
    close(pipe)?;
    // Otherwise this process could not change the terminal's foreground group from the background.
    SigSet::from(Signal::SIGTTOU).thread_block()?;
    Ok((passed_on, Pid::from_raw(pid)))
}

struct Supervisor {
    options: Options,
    store: Store,
    events: Events,
    launcher: Pid,
    /// The process group of the launcher.
    job: Pid,
    terminal: Option<Terminal>,
    /// Whether the user has suspended the job.
    is_suspended: bool,
    /// Whether the command used the terminal when it stopped.
    had_terminal: bool,
    /// Whether the command stopped because it had no terminal.
    needs_terminal: bool,
    /// The signal that has asked the program to end. After it, `--restart` does not start the command again.
    end_requested: Option<Signal>,
    progress: Progress,
}

/// How a run of the command has ended.
enum Outcome {
    Ended(Exit),
    /// The lock was lost, or was about to be lost. Or the launcher was killed.
    Lost,
}

impl Supervisor {
    async fn run(mut self) -> Result<u8, Failure> {
        let mut store = self.store.clone();
        let options = self.options.clone();
        let (backend, waited) = match self.interruptible(connect(&mut store, &options)).await {
            Ok(connected) => connected?,
            Err(exit) => return Ok(exit.code()),
        };
        // A standby gets the whole of `--wait` for each of its acquisitions.
        if !options.restart {
            self.options.acquire.waited = waited;
        }
        let Options { acquire, once, key, .. } = &self.options;
        let label = acquire.label(&self.options.program_name(), self.launcher.as_raw() as u32);
        let mut client = acquire.client(&store, backend, &once.label(label, key));
        let outcome = self.run_under_lock(&mut client).await;
        if let Err(error) = client.locks.shutdown_within(self.close_timeout(&client.locks)).await {
            tracing::debug!(%error, "the connection was not closed cleanly");
        }
        outcome
    }

    async fn run_under_lock(&mut self, client: &mut Client) -> Result<u8, Failure> {
        let acquire = self.options.acquire.clone();
        let key = self.options.key.clone();
        let keys = self.options.keys();
        let record = self.options.once.record(&client.locks, &key, acquire.waited)?;
        let waiter = if self.options.restart { Waiter::Standby } else { Waiter::Ordinary };
        let mut is_repeated = false;
        loop {
            if is_repeated && let Err(exit) = self.interruptible(sleep(PAUSE)).await {
                return Ok(exit.code());
            }
            let acquiring = async {
                match &record {
                    Some(record) => record.admit(&acquire, client, &keys).await,
                    None => acquire.acquire(client, &keys, waiter).await,
                }
            };
            let acquired = match self.interruptible(acquiring).await {
                Ok(acquired) => acquired,
                Err(exit) => return Ok(not_started(record.as_ref(), exit)),
            };
            let held = match acquired {
                Ok(set) => Held { set },
                Err(failure) if self.options.restart && stands_again(&failure) => {
                    tracing::warn!("{failure}; trying again");
                    is_repeated = true;
                    continue;
                }
                Err(failure) => return Err(failure),
            };
            // This is separate from the acquisition, so that a suspended job does not record its run.
            if let Some(record) = &record {
                match self.interruptible(record.begin(&client.locks, &held)).await {
                    Ok(begun) => begun?,
                    Err(exit) => return Ok(not_started(Some(record), exit)),
                }
            }
            let since = Moment::now();
            match self.run_command(&held).await? {
                Outcome::Ended(exit) => {
                    match (&record, exit) {
                        (Some(record), Exit::Code(0)) => self.record_success(record, &client.locks, &held).await,
                        (Some(record), _) => {
                            record.warn_unfinished(&format!("has failed with exit code {}", exit.code()));
                        }
                        (None, _) => {}
                    }
                    return Ok(self.finish(&client.locks, held, since, exit).await);
                }
                // The command restarts only if all its old processes have ended.
                Outcome::Lost if self.options.restart && descendants::ids().is_empty() => {
                    if let Some(signal) = self.end_requested {
                        return Ok(Exit::Signal(signal).code());
                    }
                    tracing::info!("waiting for the lock `{key}` to start the command again");
                    is_repeated = true;
                }
                Outcome::Lost => {
                    if let Some(record) = &record {
                        record.warn_unfinished("has not finished under its lock");
                    }
                    return Ok(failure::LOST);
                }
            }
        }
    }

    /// Records the run. If the store is down, this retries until the lease ends.
    async fn record_success(&mut self, record: &Record, locks: &Locks, held: &Held) {
        let mut recording = std::pin::pin!(record.succeeded(locks, held, self.progress.interruption));
        if timeout(DEFER_SIGNALS_FOR, &mut recording).await.is_ok() {
            return;
        }
        tracing::info!("the command has ended; waiting for the store to record its run");
        if self.interruptible(recording).await.is_err() {
            record.warn_unrecorded("a signal has ended the wait for the store");
        }
    }

    /// Awaits `waiting` while no command runs. Returns an error if a signal ends the program first.
    async fn interruptible<T>(&mut self, waiting: impl Future<Output = T>) -> Result<T, Exit> {
        let mut waiting = std::pin::pin!(waiting);
        let mut done = None;
        loop {
            // A suspended job does not start anything.
            if !self.is_suspended
                && let Some(value) = done
            {
                return Ok(value);
            }
            tokio::select! {
                biased;
                event = self.events.next() => match event {
                    Event::Signal(Signal::SIGTSTP) => {
                        self.is_suspended = true;
                        self.tell_launcher(Signal::SIGTSTP);
                    }
                    Event::Signal(Signal::SIGCONT | CANNOT_SUSPEND) => self.is_suspended = false,
                    Event::Signal(Signal::SIGWINCH) => {}
                    Event::Signal(signal) => return Err(Exit::Signal(signal)),
                    Event::LauncherDied => return Err(Exit::Signal(Signal::SIGKILL)),
                    Event::Stopped(..) | Event::Ended(..) | Event::AllEnded => {}
                },
                value = &mut waiting, if done.is_none() => done = Some(value),
            }
        }
    }

    async fn run_command(&mut self, held: &Held) -> Result<Outcome, Failure> {
        if let Some(guard) = held.lost() {
            tracing::error!("the lock `{}` was lost before the command could start", guard.key());
            return Ok(Outcome::Lost);
        }
        let mut variables = held.variables(&self.options.keys());
        variables.push(("HASP_STORE", self.store.url_for_command()));
        let command = StartedCommand::start(&self.options, &variables, self.job)
            .map_err(|error| Failure::of_system("cannot start the command", &error))?;
        let mut prepared = self.events.watch_children(command.group);
        if !self.options.restart {
            prepared = prepared.and_then(|()| release_pipes());
        }
        if let Err(error) = prepared {
            command.kill();
            return Err(Failure::of_system("cannot watch the command", &error));
        }
        Ok(self.supervise(held, command).await)
    }

    /// Waits for the end of the work, and stops it when a lock is about to be lost.
    async fn supervise(&mut self, held: &Held, mut command: StartedCommand) -> Outcome {
        let max_hold = self.options.acquire.max_hold;
        let only_warns = self.options.on_lost == OnLost::Warn;
        let times = StopTimes::new(held.ttl(max_hold), self.options.grace);
        let mut is_lost = false;
        let has_to_stop = async {
            let guard = held.expires_within(if only_warns { Duration::ZERO } else { times.grace }).await;
            is_lost = true;
            let loss = if guard.is_held() { None } else { Some(guard.lost().await) };
            let key = guard.key();
            let reason = reason(loss, guard, max_hold);
            if only_warns {
                tracing::error!("the lock `{key}` is lost: {reason}; the command keeps running without it");
                return std::future::pending().await;
            }
            let verb = if loss.is_some() { "is lost" } else { "ends soon" };
            tracing::error!("stopping the command, because the lock `{key}` {verb}: {reason}");
            loss
        };
        self.progress = Progress::default();
        tokio::select! {
            biased;
            () = self.work_ended(&mut command) => {}
            loss = has_to_stop => {
                if self.options.restart {
                    // The next start of the command would start them again.
                    command.spare_no_daemon();
                }
                command.terminate();
                tokio::select! {
                    biased;
                    () = self.until(&command, |now| now.all_ended) => {}
                    () = times.time_to_kill(held, loss) => self.kill(&command).await,
                }
            }
        }
        let left = if command.is_remainder { descendants::ids() } else { Vec::new() };
        if !left.is_empty() {
            tracing::warn!("the command has ended, but processes that it started still run without the lock: {left:?}");
        }
        let Some(exit) = self.progress.exit else { return Outcome::Lost };
        self.note_end(&command, exit);
        if is_lost || self.progress.launcher_died { Outcome::Lost } else { Outcome::Ended(exit) }
    }

    /// Waits for the end of the command, and of its background work. If a signal has ended it, this waits for all its
    /// processes: a shell ends at once, while the program that it has started still cleans up.
    async fn work_ended(&mut self, command: &mut StartedCommand) {
        self.command_ended(command).await;
        if self.progress.stopped_by().is_none() && !self.progress.all_ended {
            self.background_work_ended(command).await;
        }
        if let Some(signal) = self.progress.stopped_by() {
            self.end_requested = Some(signal);
            self.stop_the_rest(command, signal).await;
        }
    }

    /// Waits until the command has ended, and it is known whether a signal was the cause.
    async fn command_ended(&mut self, command: &StartedCommand) {
        self.until(command, |now| now.has_ended() || now.launcher_died).await;
        // A late signal matters only for the record of the run, and for processes that are left.
        let records_success = self.options.once.records_last();
        self.progress.note_pending(self.launcher);
        let is_decided = |now: &Progress| now.stopped_by().is_some() || (now.all_ended && !records_success);
        if timeout(LATE_SIGNAL, self.until(command, is_decided)).await.is_err() {
            self.progress.note_pending(self.launcher);
        }
    }

    /// Ends the processes that are left after `signal` has stopped the command.
    async fn stop_the_rest(&mut self, command: &StartedCommand, signal: Signal) {
        if !self.progress.launcher_died {
            if self.progress.interruption == Some(signal) {
                command.terminate_unreached(signal);
            } else {
                command.terminate();
            }
        }
        let is_over = |now: &Progress| now.all_ended || now.launcher_died;
        if timeout(self.options.grace, self.until(command, is_over)).await.is_err() {
            tracing::warn!("killing the processes that have not ended within --grace: {:?}", command.ids());
        }
        self.kill(command).await;
        // The lock stays held while a process is left that cannot be killed.
        self.until(command, is_over).await;
    }

    /// Kills all processes of the command, and waits until they have ended.
    async fn kill(&mut self, command: &StartedCommand) {
        const INTERVAL: Duration = Duration::from_millis(10);
        const MAX_ROUNDS: u32 = 200;

        for _ in 0..MAX_ROUNDS {
            // This repeats, because a process may have started another one in the meantime.
            command.kill();
            if timeout(INTERVAL, self.until(command, |now| now.all_ended)).await.is_ok() {
                return;
            }
        }
        tracing::error!(
            "cannot stop all processes of the command (left: {:?}), because they belong to another user, wait for a \
             device, or start new ones too fast; stop them yourself",
            command.ids()
        );
    }

    /// Handles events until the condition holds. Cancel safe.
    async fn until(&mut self, command: &StartedCommand, condition: impl Fn(&Progress) -> bool) {
        while !condition(&self.progress) {
            if command.is_remainder && !self.progress.all_ended {
                self.look_at_background_work(command).await;
            } else {
                self.handle_event(command).await;
            }
        }
    }

    /// Cancel safe.
    async fn handle_event(&mut self, command: &StartedCommand) {
        let event = self.events.next().await;
        self.progress.note(event, command);
        self.pass_on(event, command);
    }

    /// Passes signals on to the command. If the command is suspended, this may suspend the launcher too.
    fn pass_on(&mut self, event: Event, command: &StartedCommand) {
        match event {
            Event::Signal(signal @ (Signal::SIGCONT | CANNOT_SUSPEND)) => {
                if signal == CANNOT_SUSPEND && self.needs_terminal {
                    // The command would stop again at once, and no shell can give it the terminal.
                    command.signal(Signal::SIGHUP);
                }
                if let Some(terminal) = self.terminal.as_ref().filter(|_| self.had_terminal) {
                    terminal.lend_to(command.group);
                }
                command.signal(Signal::SIGCONT);
            }
            Event::Signal(signal) => {
                // A daemon may take SIGHUP as the order to reload.
                if matches!(signal, Signal::SIGINT | Signal::SIGQUIT | Signal::SIGTERM) {
                    self.end_requested = Some(signal);
                }
                command.signal(signal);
                // There is no command left whose stop would suspend the job.
                if signal == Signal::SIGTSTP && command.is_remainder {
                    self.tell_launcher(signal);
                }
            }
            Event::LauncherDied => self.end_requested = Some(Signal::SIGKILL),
            Event::Stopped(pid, signal) if pid == command.group => self.note_stop(command, signal),
            Event::Stopped(..) | Event::Ended(..) | Event::AllEnded => {}
        }
    }

    /// Handles a stop of the command. If it asks for the terminal and the job has it, the command gets it. Otherwise
    /// the job stops as well, so that the user gets the shell's prompt.
    fn note_stop(&mut self, command: &StartedCommand, signal: Signal) {
        self.needs_terminal = matches!(signal, Signal::SIGTTIN | Signal::SIGTTOU);
        if self.needs_terminal && self.terminal.as_ref().is_some_and(|terminal| terminal.lend_to(command.group)) {
            command.signal(Signal::SIGCONT);
            return;
        }
        self.had_terminal = self.terminal.as_ref().is_some_and(|terminal| terminal.take_back_from(command.group));
        // Another process that sends SIGSTOP wants only the command to stop.
        if self.had_terminal || signal != Signal::SIGSTOP {
            self.tell_launcher(Signal::SIGTSTP);
        }
    }

    fn note_end(&self, command: &StartedCommand, exit: Exit) {
        let Some(terminal) = &self.terminal else { return };
        let had_terminal = terminal.take_back_from(command.group);
        if had_terminal && !matches!(exit, Exit::Code(_)) {
            terminal.restore_modes();
        }
        if had_terminal && exit == Exit::Signal(Signal::SIGINT) {
            self.tell_launcher(Signal::SIGINT);
        }
    }

    /// How long the program waits at its end for a store that does not answer.
    fn close_timeout(&self, locks: &Locks) -> Duration {
        let limit = self.store.limits.request.or_else(|| locks.backend().grown_request_limit());
        limit.unwrap_or_default().max(MIN_CLOSE_TIMEOUT)
    }

    fn tell_launcher(&self, signal: Signal) {
        // If the launcher has ended, this process gets an event.
        let _ = kill(self.launcher, signal);
    }

    /// Releases the locks after the command has ended, or leaves them held for the rest of `--min-hold`.
    async fn finish(&mut self, locks: &Locks, held: Held, since: Moment, exit: Exit) -> u8 {
        let ran = Moment::now().saturating_duration_since(since);
        let rest = self.options.min_hold.unwrap_or_default().saturating_sub(ran);
        let is_kept_here = !rest.is_zero() && !locks.backend().guarantees().outlives_client;
        if is_kept_here {
            let rest = duration::rounded(rest);
            tracing::info!("keeping the lock for another {rest}: on this store a lock ends with its process");
        }
        let released = held.release(rest, is_kept_here, self.close_timeout(locks));
        let was_lost = if rest.is_zero() {
            released.await == Found::Lost
        } else {
            // After a signal, the shutdown releases the locks.
            self.interruptible(released).await.is_ok_and(|found| found == Found::Lost)
        };
        if was_lost { failure::LOST } else { exit.code() }
    }
}

/// Whether a standby keeps trying, so that there is a leader again. An outage or a refusal has lasted minutes.
fn stands_again(failure: &Failure) -> bool {
    failure.code == failure::LOST || (failure.is_worth_retrying() && !failure.may_need_new_login())
}

/// The exit code after a signal that came before the command.
fn not_started(record: Option<&Record>, exit: Exit) -> u8 {
    if let Some(record) = record {
        tracing::warn!("skipping {record}, which perhaps no machine has done: a signal has ended the wait");
    }
    exit.code()
}
