//! The time after the command has ended by itself, while [its background work](background) goes on.

use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::time::timeout;

use super::Supervisor;
use crate::run::background;
use crate::run::command::StartedCommand;
use crate::run::events::Exit;
use crate::run::progress::Progress;

/// How often the work is looked at. No event tells that a process has detached itself.
const INTERVAL: Duration = Duration::from_millis(100);

/// A shorter wait is not worth a message.
const REPORT_AFTER: Duration = Duration::from_secs(1);

impl Supervisor {
    /// Replaces `command` by its remainder, and waits for that. A signal that ends the wait replaces the exit code.
    pub(super) async fn background_work_ended(&mut self, command: &mut StartedCommand) {
        // A shell's background processes ignore Ctrl-C, so it must reach the launcher.
        if let Some(terminal) = &self.terminal {
            terminal.take_back_from(command.group);
        }
        self.had_terminal = false;
        match command.become_remainder(self.events.command_ignored_hang_up) {
            Ok(()) => self.progress.observer_ended = false,
            Err(error) => tracing::warn!("cannot observe the signals to the command's background processes: {error}"),
        }
        let command = &*command;

        let is_over = |now: &Progress| now.all_ended || now.stopped_by().is_some();
        if timeout(REPORT_AFTER, self.until(command, is_over)).await.is_err() {
            let work = background::describe(&command.processes());
            // A standby must be able to take over from a leader that has failed.
            if self.options.restart && self.progress.exit != Some(Exit::Code(0)) {
                tracing::warn!("the command has failed; stopping its background processes: {work}");
                return self.stop_the_rest(command, Signal::SIGTERM).await;
            }
            tracing::warn!(
                "the command has ended; keeping the lock for its background processes: {work}; end the script with \
                 `wait`, or start a daemon and its pipeline with `setsid`"
            );
            self.until(command, is_over).await;
        }
        self.progress.note_pending(self.launcher);
        self.progress.exit = self.progress.stopped_by().map(Exit::Signal).or(self.progress.exit);
    }

    /// Handles at most one event, and notes if the work has ended. Cancel safe.
    pub(super) async fn look_at_background_work(&mut self, command: &StartedCommand) {
        if !command.processes().is_empty() {
            let _no_event = timeout(INTERVAL, self.handle_event(command)).await;
            return;
        }
        // A process that has ended during the search may have left a child that the search has missed.
        if timeout(Duration::ZERO, self.handle_event(command)).await.is_ok() {
            return;
        }
        if self.progress.observer_ended {
            self.progress.all_ended = true;
        } else {
            self.progress.dismiss_observer(command);
            self.handle_event(command).await;
        }
    }
}
