//! `hasp unlock`.

use std::io::{self, IsTerminal, Write};

use clap::Args;
use lock_core::backend::Inspection;
use lock_core::{LockKey, Release};

use crate::failure::{Failure, UNAVAILABLE};
use crate::store::StoreOptions;
use crate::{duration, holder, key, runtime};

const HELP: &str = "\
Examples:
  hasp unlock deploy --force
  hasp unlock deploy --force --yes   # in a script
  hasp unlock 'report#hasp-once:2026-12-01' --force   # to repeat that run

The holder is not asked. It learns at its next renewal that it has lost the lock,
and until then two clients may work at once. So stop the holder first if you can:
the lock of a dead process becomes free by itself when its lease ends, and
`hasp status deploy` shows when. To release your own lock, use `hasp release`.

In PostgreSQL, a fenced transaction keeps the lock beyond its lease. If the lease
has ended, this command ends that transaction.

Exit codes:
  0   the lock is free, or was free before
  1   nothing was changed: you said no, or another client has the lock now
  64  wrong usage
  69  the store cannot be reached, or refuses the request";

/// The lock was left as it is.
const UNCHANGED: u8 = 1;

/// Take a lock away from its holder
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Options {
    /// The name of the lock
    #[arg(value_parser = key::parse)]
    key: LockKey,
    /// Confirm that the holder may lose its lock while it works
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    store: StoreOptions,
}

pub(crate) fn run(options: &Options) -> Result<u8, Failure> {
    let key = &options.key;
    key::check(key);
    let run = key::recorded_run(key);
    if !options.force {
        let message = match &run {
            Some(run) => format!("without its record, {run} can be repeated"),
            None => "the holder may still work, and would not stop before its next renewal".to_owned(),
        };
        return Err(Failure::usage(format!("{message}; see `hasp status '{key}'`, then add --force if you are sure")));
    }
    let can_ask = io::stdin().is_terminal() && io::stderr().is_terminal();
    if !options.yes && !can_ask {
        return Err(Failure::usage("there is no terminal to ask on; add --yes if you are sure"));
    }
    let was_free = match &run {
        Some(run) => format!("{run} is not recorded; `hasp status --all` lists the records"),
        None => format!("`{key}` was free already"),
    };
    let mut store = options.store.read_to_operate()?;
    runtime::block_on(async {
        let backend = store.connect().await?;
        let mut shown = backend.inspect(key).await?;
        if !shown.held {
            tracing::info!("{was_free}");
            runtime::close(&backend).await;
            return Ok(0);
        }
        if !options.yes {
            let question = match &run {
                Some(run) => format!("Remove the record of {run}, so that it can be repeated?"),
                None => format!("`{key}` is held by {}. Take it away?", describe(&shown)),
            };
            if !confirm(question).await? {
                return Err(Failure::new(UNCHANGED, format!("`{key}` was left as it is")));
            }
            // The holder may have renewed its lease during the question.
            let now = backend.inspect(key).await?;
            if now.has_grant_of(&shown) {
                shown.remaining = now.remaining;
            }
        }
        let released = backend.force_release_seen(key, &shown).await?;
        let now = backend.inspect(key).await;
        runtime::close(&backend).await;
        // If the release has succeeded, a failure of the inspection after it does not matter.
        let now = if released == Release::Released { now.unwrap_or_default() } else { now? };
        let is_kept_beyond_its_lease = now.blocked_by.is_some() && now.has_grant_of(&shown);
        if released == Release::NotHeld && now.held && !is_kept_beyond_its_lease {
            let message =
                format!("`{key}` has passed on to {}; to take it away, run this command again", describe(&now));
            return Err(Failure::new(UNCHANGED, message));
        }
        match (now.blocked_by, released) {
            (Some(blocker), _) => tracing::warn!(
                "the lease of `{key}` has ended, but the lock is free only after {}; to end that too, unlock it again",
                holder::printable(&blocker)
            ),
            (None, Release::NotHeld) => tracing::info!("{was_free}"),
            (None, Release::Released) => match &run {
                Some(run) => tracing::info!("the record is removed, so {run} can be repeated"),
                None => tracing::info!("`{key}` is free; {}", describe_former_holder(&shown)),
            },
        }
        Ok(0)
    })
}

/// Says how long the former holder may go on.
fn describe_former_holder(last: &Inspection) -> String {
    let name = holder::name(last);
    match last.remaining {
        _ if last.blocked_by.is_some() => format!("{name} held it, and that transaction commits nothing"),
        Some(remaining) => {
            let most = duration::rounded(remaining);
            format!("{name} held it, and may keep working until its next renewal, for at most {most}")
        }
        None => format!("{name} held it, and may keep working until its next renewal"),
    }
}

fn describe(found: &Inspection) -> String {
    let name = holder::name(found);
    found.fencing_token.map_or_else(|| name.clone(), |token| format!("{name} with token {token}"))
}

/// Asks on the terminal.
async fn confirm(question: String) -> Result<bool, Failure> {
    // On another thread, because the session with the store must be kept alive meanwhile.
    let answer = tokio::task::spawn_blocking(move || {
        let mut terminal = io::stderr();
        write!(terminal, "{question} [y/N] ")?;
        terminal.flush()?;
        let mut answer = String::new();
        io::stdin().read_line(&mut answer)?;
        Ok::<_, io::Error>(answer)
    });
    let answer = answer.await.expect("the closure does not panic");
    let answer = answer
        .map_err(|error| Failure::new(UNAVAILABLE, format!("cannot ask for confirmation: {error}; use --yes")))?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}
