//! `hasp check` and `hasp release`: a step of a script names its grant by the fencing token, and asks the store.

use std::time::Duration;

use clap::Args;
use humantime::format_duration;
use lock_any::input;
use lock_core::backend::{Backend, Inspection, drift};
use lock_core::{FencingToken, LockKey, Moment, Release};

use crate::failure::{Failure, LOST};
use crate::store::{Store, StoreOptions};
use crate::{duration, holder, key, runtime};

/// Kubernetes reports the time of the write and the current time in whole seconds, perhaps from two clocks.
const ROUNDING: Duration = Duration::from_secs(2);

const CHECK_HELP: &str = r#"Examples:
  hasp check deploy --token "$token" || exit

  # After `hasp hold --detach`: the step ends before the lock does
  hasp check deploy --token "$token" --for 10m && timeout -k 30s 9m ./deploy.sh

Exit codes:
  0   the holder with this token still has the lock
  64  wrong usage, or this store or kind of lock does not support it
  69  the store cannot be reached, or refuses the request
  76  the lock is lost, or its lease ends too soon: stop the work"#;

const RELEASE_HELP: &str = r#"Examples:
  hasp release deploy --token "$token"

A process that still renews the lock exits with 76 at its next renewal.

Exit codes:
  0   the lock is released
  64  wrong usage, or this store or kind of lock does not support it
  69  the store cannot be reached, or refuses the request
  76  the holder with this token no longer had the lock; nothing was changed"#;

/// Check that the holder with a given fencing token still has the lock
#[derive(Debug, Args)]
#[command(after_long_help = CHECK_HELP)]
pub(crate) struct CheckOptions {
    /// Also require that the lease lasts this long without a renewal
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse)]
    needed: Option<Duration>,
    #[command(flatten)]
    grant: GrantOptions,
}

/// Release a lock, but only if its holder has the given fencing token
#[derive(Debug, Args)]
#[command(after_long_help = RELEASE_HELP)]
pub(crate) struct ReleaseOptions {
    #[command(flatten)]
    grant: GrantOptions,
}

#[derive(Debug, Args)]
struct GrantOptions {
    /// The name of the lock
    #[arg(value_parser = key::parse)]
    key: LockKey,
    /// The fencing token that `hasp hold` has printed. Tokens of readers and permits do not work
    #[arg(long, value_name = "NUMBER", value_parser = parse_token)]
    token: FencingToken,
    #[command(flatten)]
    store: StoreOptions,
}

impl GrantOptions {
    fn with_store(&self, step: impl AsyncFnOnce(&dyn Backend, &Store) -> Result<(), Failure>) -> Result<u8, Failure> {
        let mut store = self.store.read()?;
        key::check(&self.key);
        runtime::block_on(async {
            let backend = store.connect().await?;
            let outcome = step(&*backend, &store).await;
            runtime::close(&backend).await;
            outcome.map(|()| 0)
        })
    }
}

pub(crate) fn check(options: &CheckOptions) -> Result<u8, Failure> {
    let GrantOptions { key, token, .. } = &options.grant;
    options.grant.with_store(async |backend, store| {
        let sent_at = Moment::now();
        let found = find(backend, key, *token).await?;
        let Some(needed) = options.needed else { return Ok(()) };
        let unknown = || Failure::usage("this store does not report when a lease ends; leave out --for");
        let uncertainty = store.clock_margin().map(|margin| margin.saturating_add(ROUNDING));
        let stored = found.remaining.ok_or_else(unknown)?.saturating_sub(uncertainty.unwrap_or_default());
        let left = sent_at.saturating_add(stored.saturating_sub(drift(stored))).remaining();
        if left < needed {
            let left = duration::rounded(left);
            let needed = format_duration(needed);
            let advice = "release it, and hold it again with a longer --detach";
            return Err(Failure::new(
                LOST,
                format!("the lease of `{key}` ends in {left}, but --for needs {needed}; {advice}"),
            ));
        }
        Ok(())
    })
}

pub(crate) fn release(options: &ReleaseOptions) -> Result<u8, Failure> {
    let GrantOptions { key, token, .. } = &options.grant;
    options.grant.with_store(async |backend, _| {
        let found = find(backend, key, *token).await?;
        match backend.force_release_seen(key, &found).await? {
            Release::Released => Ok(()),
            Release::NotHeld => Err(lost(key, *token, "its lease has ended")),
        }
    })
}

/// Returns the state of the lock, if the grant with this token holds it alone.
pub(crate) async fn find(backend: &dyn Backend, key: &LockKey, token: FencingToken) -> Result<Inspection, Failure> {
    let found = backend.inspect(key).await?;
    if !found.held || found.blocked_by.is_some() {
        return Err(lost(key, token, "it was released, or its lease has ended"));
    }
    // The token may belong to a member of the group, unless it is lower than the group's token.
    if holder::is_group(&found) && found.fencing_token <= Some(token) {
        let message = format!("a group holds `{key}`, and a token cannot identify one of its holders; use `hasp run`");
        return Err(Failure::usage(message));
    }
    if found.fencing_token != Some(token) {
        return Err(lost(key, token, &format!("it is held by {}", holder::name(&found))));
    }
    Ok(found)
}

/// The failure on a store whose grants have no token.
pub(crate) fn without_tokens() -> Failure {
    Failure::usage("this store has no fencing token to identify a holder; use `hasp run`, or a strategy with tokens")
}

fn lost(key: &LockKey, token: FencingToken, cause: &str) -> Failure {
    Failure::new(LOST, format!("the token {token} does not hold `{key}`: {cause}; stop the work"))
}

fn parse_token(text: &str) -> Result<FencingToken, String> {
    match input::clean(text) {
        "-" => Err(without_tokens().message),
        text => text.parse().map(FencingToken::new).map_err(|_| "write the token that `hasp hold` has printed".into()),
    }
}
