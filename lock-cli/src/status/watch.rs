//! `hasp status --watch`.

use std::collections::HashMap;
use std::io::{IsTerminal, stdout};
use std::time::SystemTime;

use humantime::format_rfc3339_seconds;
use lock_core::cli::NO_DANGER;
use nix::sys::signal::Signal;
use terminal_size::Height;

use super::lock_state::LockState;
use super::reader::Reader;
use crate::failure::Failure;
use crate::signals::{self, Signals};
use crate::{holder, output};

/// Shows the locks until a signal arrives. The table includes free locks only if the user has named them.
pub(super) async fn run(mut reader: Reader, are_named: bool, json: bool) -> Result<u8, Failure> {
    let mut signals = Signals::listen()?;
    let shown = async {
        // The first reading must succeed, because a wrong address or a missing permission does not go away.
        let first = reader.read().await?;
        if !json && stdout().is_terminal() {
            refresh_table(reader, first, are_named).await
        } else {
            print_changes(reader, first, json).await
        }
    };
    tokio::select! {
        signal = signals.next() => Ok(if signal == Signal::SIGINT { 0 } else { signals::exit_code(signal) }),
        ended = shown => match ended? {},
    }
}

async fn refresh_table(mut reader: Reader, first: Vec<LockState>, are_named: bool) -> Result<!, Failure> {
    const CLEAR: &str = "\x1b[2J";
    const GO_TO_THE_TOP: &str = "\x1b[H";
    const CLEAR_REST_OF_LINE: &str = "\x1b[K";
    const CLEAR_BELOW: &str = "\x1b[J";
    /// One for the number of hidden lines, and one for the cursor.
    const RESERVED_LINES: usize = 2;

    output::print(CLEAR)?;
    let mut reading = Reading::Locks(first);
    loop {
        let text = match reading {
            Reading::Locks(locks) => {
                let shown = locks.into_iter().filter(|lock| are_named || lock.found.held);
                LockState::table(&Vec::from_iter(shown))
            }
            Reading::Outage(failure) => format!("{failure}\n"),
        };
        let mut lines: Vec<_> = text.lines().map(ToOwned::to_owned).collect();
        // More lines would move the top of the table out of the terminal.
        let height = terminal_size::terminal_size().map(|(_, Height(lines))| usize::from(lines));
        let most = height.map_or(usize::MAX, |height| height.saturating_sub(RESERVED_LINES).max(1));
        if lines.len() > most {
            let hidden = lines.len() - most;
            lines.truncate(most);
            lines.push(format!("({hidden} more lines; use --prefix to see them)"));
        }
        let lines: String = lines.iter().map(|line| format!("{line}{CLEAR_REST_OF_LINE}\n")).collect();
        output::print(&format!("{GO_TO_THE_TOP}{lines}{CLEAR_BELOW}"))?;
        reading = read_again(&mut reader).await?;
    }
}

async fn print_changes(mut reader: Reader, first: Vec<LockState>, json: bool) -> Result<!, Failure> {
    let mut reading = Reading::Locks(first);
    let mut last_problem = None;
    let mut before = HashMap::new();
    loop {
        match reading {
            Reading::Locks(locks) => {
                let is_new = |lock: &&LockState| has_changed(before.get(&lock.key), lock);
                let changed: Vec<_> = locks.iter().filter(is_new).cloned().collect();
                before = locks.into_iter().map(|lock| (lock.key.clone(), lock)).collect();
                let printed = if json { LockState::json(&changed) } else { changed.iter().map(line).collect() };
                output::print(&printed)?;
                last_problem = None;
            }
            Reading::Outage(failure) => {
                if last_problem.as_ref() != Some(&failure.message) {
                    tracing::warn!(name: NO_DANGER, "{failure}");
                }
                last_problem = Some(failure.message);
            }
        }
        reading = read_again(&mut reader).await?;
    }
}

enum Reading {
    Locks(Vec<LockState>),
    /// A failure that may pass.
    Outage(Failure),
}

/// Returns the next reading. An error ends the program.
async fn read_again(reader: &mut Reader) -> Result<Reading, Failure> {
    match reader.read().await {
        Ok(locks) => Ok(Reading::Locks(locks)),
        Err(failure) if failure.is_worth_retrying() => Ok(Reading::Outage(failure)),
        Err(failure) => Err(failure),
    }
}

/// Whether anything differs but the remaining time, which changes all the time.
fn has_changed(before: Option<&LockState>, now: &LockState) -> bool {
    before.cloned().is_none_or(|mut before| {
        before.found.remaining = now.found.remaining;
        before != *now
    })
}

fn line(lock @ LockState { key, found, .. }: &LockState) -> String {
    let time = format_rfc3339_seconds(SystemTime::now());
    let waiters = match lock.waiters().as_deref() {
        None | Some("0") => String::new(),
        Some("1") => ", 1 waiter".to_owned(),
        Some(waiters) => format!(", {waiters} waiters"),
    };
    if !found.held {
        return format!("{time} {key}: free{waiters}\n");
    }
    let token = found.fencing_token.map_or_default(|token| format!(", token {token}"));
    format!("{time} {key}: held by {}{token}{waiters}\n", holder::name(found))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use lock_core::LockKey;
    use lock_core::backend::Inspection;

    use super::*;

    fn lock(holder: &str, remaining: u64, waiters: u64) -> LockState {
        let mut found = Inspection::default();
        found.held = true;
        found.holder = Some(holder.to_owned());
        found.remaining = Some(Duration::from_secs(remaining));
        found.waiters = Some(waiters);
        LockState { key: LockKey::new("a").unwrap(), found, waiters_at_least: None }
    }

    #[test]
    fn only_changes_are_printed() {
        let before = lock("1", 30, 0);
        assert!(has_changed(None, &before));
        assert!(!has_changed(Some(&before), &lock("1", 20, 0)), "a renewal is not a change");
        assert!(has_changed(Some(&before), &lock("2", 30, 0)));
        assert!(has_changed(Some(&before), &lock("1", 30, 1)));
        let range = LockState { waiters_at_least: Some(0), ..lock("1", 30, 1) };
        assert!(has_changed(Some(&range), &lock("1", 30, 1)));
    }
}
