//! The events that the supervisor handles: signals, and children that end or stop.

use std::fs::File;
use std::io::{self, Read};
use std::sync::Arc;
use std::thread;

use nix::errno::Errno;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid, waitpid};
use nix::unistd::Pid;
use tokio::sync::{Notify, mpsc};

use super::descendants;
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
}

impl Exit {
    /// The exit code as a shell reports it.
    pub(super) fn code(self) -> u8 {
        match self {
            Self::Code(code) => code,
            Self::Signal(signal) => exit_code(signal),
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
        let flags = WaitPidFlag::WUNTRACED | WaitPidFlag::WNOHANG | WaitPidFlag::__WNOTHREAD;
        while let Some(command) = self.command {
            // The child stays for now, because its signal masks vanish with it.
            let (child, unnamed_signal) = match waitid(Id::All, flags | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT) {
                Ok(WaitStatus::StillAlive) => break,
                Ok(status) => (status.pid(), None),
                // nix knows no real-time signal, and reports an error instead of the child that one has ended.
                Err(_) => descendants::fatal_signal(command).map(|signal| (command, signal)).unzip(),
            };
            if child == Some(command) {
                self.command_ignored_hang_up |= is_ignored_by(command, Signal::SIGHUP);
            }
            match waitpid(child, Some(flags)) {
                Ok(WaitStatus::Exited(pid, code)) => {
                    return Some(Event::Ended(pid, Exit::Code(u8::try_from(code).unwrap_or(u8::MAX))));
                }
                Ok(WaitStatus::Signaled(pid, signal, _)) => return Some(Event::Ended(pid, Exit::Signal(signal))),
                Ok(WaitStatus::Stopped(pid, signal)) => return Some(Event::Stopped(pid, signal)),
                Ok(WaitStatus::StillAlive) => break,
                Err(Errno::EINVAL) if let Some(signal) = unnamed_signal => {
                    return Some(Event::Ended(command, Exit::Code(128 + signal)));
                }
                Err(Errno::ECHILD) => {
                    self.command = None;
                    return Some(Event::AllEnded);
                }
                _ => {}
            }
        }
        None
    }
}
