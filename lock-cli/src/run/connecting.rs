//! The first connection of `hasp run`, and `--wait-for-store`.

use std::sync::Arc;
use std::time::Duration;

use lock_core::Moment;
use lock_core::backend::Backend;
use lock_core::cli::{LONGEST_OUTAGE, NO_DANGER};
use tokio::time::{sleep, timeout};

use super::Options;
use crate::failure::Failure;
use crate::store::Store;

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

/// Returns the connection, and how long `--wait-for-store` has waited for it. That is zero if the first attempt
/// succeeds, which always gets the whole connect timeout. Cancel safe.
pub(super) async fn connect(store: &mut Store, options: &Options) -> Result<(Arc<dyn Backend>, Duration), Failure> {
    let start = Moment::now();
    let end = start.saturating_add(max_wait(options));
    let mut report_at = start.saturating_add(LONGEST_OUTAGE);
    let mut failure = match store.connect().await {
        Ok(backend) => return Ok((backend, Duration::ZERO)),
        Err(failure) => failure,
    };
    if failure.is_temporary() && !options.wait_for_store {
        failure.message += ", or add --wait-for-store if the store may start later";
        return Err(failure);
    }
    while failure.is_temporary() && end.remaining() > PAUSE {
        if options.restart && report_at.remaining().is_zero() {
            tracing::warn!("{failure}; trying again");
            report_at = Moment::now().saturating_add(LONGEST_OUTAGE);
        } else {
            tracing::warn!(name: NO_DANGER, "{failure}; trying again");
        }
        sleep(PAUSE).await;
        failure = match timeout(end.remaining(), store.connect()).await {
            Ok(Ok(backend)) => return Ok((backend, Moment::now().saturating_duration_since(start))),
            Ok(Err(next)) => next,
            Err(_elapsed) => break,
        };
    }
    Err(failure)
}

/// As for an outage during the wait for the lock: only a standby waits without end.
fn max_wait(options: &Options) -> Duration {
    if options.restart {
        return Duration::MAX;
    }
    options.acquire.max_wait().unwrap_or(LONGEST_OUTAGE).min(options.once.max_delay().unwrap_or(Duration::MAX))
}

#[cfg(test)]
mod tests {
    use clap::{Arg, ArgAction, Args, Command, FromArgMatches};

    use super::*;

    #[test]
    fn only_a_standby_waits_without_end() {
        let minutes = |count: u64| Duration::from_secs(count * 60);
        for (line, expected) in [
            ("--ttl 1m", minutes(3)),
            ("--no-wait", minutes(3)),
            ("--wait 0s", minutes(3)),
            ("--wait 1h", minutes(60)),
            ("--wait 1h --at-most-once 1 --keep 5m", minutes(5)),
            ("--restart --wait 1h", Duration::MAX),
            ("--restart", Duration::MAX),
        ] {
            let command = Options::augment_args(Command::new("run"));
            let command = command.arg(Arg::new("json_log").long("json-log").action(ArgAction::SetTrue));
            let matches = command.get_matches_from(format!("run k --store local:/locks {line} -- true").split(' '));
            assert_eq!(max_wait(&Options::from_arg_matches(&matches).unwrap()), expected, "{line}");
        }
    }
}
