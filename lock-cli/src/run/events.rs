//! The events that the supervisor handles: signals, and children that end or stop.

use std::fs::File;
use std::io::{self, Read};
use std::sync::Arc;
use std::thread;

use nix::sys::signal::{SigSet, Signal};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;
use rustix::io::Errno;
use rustix::process::{self, WaitOptions};
use tokio::sync::{Notify, mpsc};

use crate::signals::{exit_code, is_ignored, is_ignored_by};

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// The launcher has passed on a signal.
    Signal(Signal),
    /// The launcher was killed.
    LauncherDied,
    /// A child has stopped, for example by Ctrl-Z.
    Stopped(Pid, Signal),
    /// A child has ended.
    Ended(Pid, Exit),
    /// No child is left.
    AllEnded,
}

/// How a process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exit {
    Code(u8),
    Signal(Signal),
    /// Such a signal has a number, but no name.
    RealTimeSignal(u8),
}

impl Exit {
    /// The exit code as a shell reports it.
    pub(super) fn code(self) -> u8 {
        match self {
            Self::Code(code) => code,
            Self::Signal(signal) => exit_code(signal),
            Self::RealTimeSignal(number) => 128 + number,
        }
    }
}

/// The source of events. Use it only on the main thread, which starts the command and adopts its orphans. The children
/// of other threads are login plug-ins, for which the store's client waits itself.
pub(super) struct Events {
    /// Keeps the channel open.
    _sender: mpsc::Sender<Event>,
    receiver: mpsc::Receiver<Event>,
    /// Notified at each SIGCHLD, from the first command on.
    child_signal: Option<Arc<Notify>>,
    /// The command, until the last child has ended.
    command: Option<Pid>,
    /// Whether the command ignored SIGHUP when it started or ended.
    pub(super) command_ignored_hang_up: bool,
}

impl Events {
    /// Starts to read the signals that the launcher passes on, from a pipe of which only the launcher has the other
    /// end.
    pub(super) fn of_launcher(mut passed_on: File) -> io::Result<Self> {
        let (sender, receiver) = mpsc::channel(16);
        let events = sender.clone();
        thread::Builder::new().spawn(move || {
            let mut signal = [0];
            while passed_on.read_exact(&mut signal).is_ok() {
                let Ok(signal) = Signal::try_from(i32::from(signal[0])) else { continue };
                if events.blocking_send(Event::Signal(signal)).is_err() {
                    return;
                }
            }
            // Without a receiver, this process is about to end.
            let _ = events.blocking_send(Event::LauncherDied);
        })?;
        Ok(Self { _sender: sender, receiver, child_signal: None, command: None, command_ignored_hang_up: false })
    }

    /// Reports what happens to the children of this thread until the last one has ended.
    pub(super) fn watch_children(&mut self, command: Pid) -> io::Result<()> {
        if self.child_signal.is_none() {
            let signal = Arc::clone(self.child_signal.insert(Arc::default()));
            // Every thread has inherited a mask that blocks SIGCHLD, so only this call receives it.
            thread::Builder::new().spawn(move || {
                while SigSet::from(Signal::SIGCHLD).wait().is_ok() {
                    signal.notify_one();
                }
            })?;
        }
        self.command = Some(command);
        self.command_ignored_hang_up = is_ignored(Signal::SIGHUP);
        Ok(())
    }

    /// Waits for the next event. Cancel safe.
    pub(super) async fn next(&mut self) -> Event {
        loop {
            // A flood of orphans must not keep renewals and timers from running.
            tokio::task::consume_budget().await;
            if let Some(event) = self.receiver.try_recv().ok().or_else(|| self.of_children()) {
                return event;
            }
            let child_signal = async {
                match &self.child_signal {
                    Some(signal) => signal.notified().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                event = self.receiver.recv() => return event.expect("the channel stays open"),
                () = child_signal => {}
            }
        }
    }

    fn of_children(&mut self) -> Option<Event> {
        let command = self.command?;
        let flags = WaitPidFlag::WUNTRACED | WaitPidFlag::WNOHANG | WaitPidFlag::__WNOTHREAD;
        // The child stays for now, because its signal masks vanish with it.
        let child = match waitid(Id::All, flags | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT) {
            Ok(WaitStatus::StillAlive) => return None,
            status => status.ok().and_then(|status| status.pid()),
        };
        if child == Some(command) {
            self.command_ignored_hang_up |= is_ignored_by(command, Signal::SIGHUP);
        }
        // nix would return an error instead of a child that a real-time signal has ended.
        let options = WaitOptions::from_bits_retain(flags.bits().cast_unsigned());
        let waited = match child {
            Some(child) => process::waitpid(process::Pid::from_raw(child.as_raw()), options),
            None => process::wait(options),
        };
        if waited.as_ref().is_err_and(|error| *error == Errno::CHILD) {
            self.command = None;
            return Some(Event::AllEnded);
        }
        let (child, status) = waited.ok()??;
        Some(event_of(Pid::from_raw(child.as_raw_nonzero().get()), status))
    }
}

fn event_of(child: Pid, status: process::WaitStatus) -> Event {
    if let Some(number) = status.stopping_signal() {
        return Event::Stopped(child, Signal::try_from(number).unwrap_or(Signal::SIGSTOP));
    }
    let byte = |number: i32| u8::try_from(number).unwrap_or(u8::MAX);
    let exit = match status.terminating_signal() {
        Some(number) => Signal::try_from(number).map_or_else(|_| Exit::RealTimeSignal(byte(number)), Exit::Signal),
        None => Exit::Code(status.exit_status().map_or(u8::MAX, byte)),
    };
    Event::Ended(child, exit)
}
