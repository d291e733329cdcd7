//! `hasp hold`.

use std::fs;
use std::io::{self, IsTerminal};
use std::os::unix::fs::FileTypeExt;
use std::thread;
use std::time::Duration;
use std::{process, slice};

use clap::Args;
use lock_core::backend::{Backend, Grant, Renew};
use lock_core::cli::NO_DANGER;
use lock_core::{LockGuard, LockKey, Locks, LossReason, Moment, Release};
use nix::sys::signal::{SigSet, Signal};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::acquire::{self, AcquireOptions, Waiter};
use crate::failure::{Failure, LOST, NOT_OBTAINED, for_users};
use crate::signals::{self, Signals};
use crate::store::{Store, StoreOptions};
use crate::{duration, grant, key, output, runtime};

/// If renewals fail, `hasp hold` gives up this long before the lease ends, so that the script can stop its work in
/// time.
const GRACE: Duration = Duration::from_secs(10);

const HELP: &str = r#"Examples:
  # In a bash script. The lock is free when the script and its programs have ended.
  coproc LOCK { hasp hold --ignore-signals --wait 5m deploy; }
  IFS=' ' read -r token pid <&"${LOCK[0]}" && exec 9>"/dev/fd/${LOCK[1]}" &&
    disown "$LOCK_PID" || exit 1
  ./build && hasp check deploy --token "$token" &&
    ./publish --fencing-token "$token" || exit

  # For steps that each run in a new shell; see `hasp check` and `hasp release`
  hasp hold --detach 1h --wait 5m deploy

  # On a terminal, until Ctrl-C
  hasp hold deploy

Once hasp holds the lock, it prints one line with the fencing token (or `-` if the
store has none) and its process id. If standard input is a terminal or /dev/null, as
after `&` in a script, only a signal releases the lock. `hasp hold` cannot stop your
script when the lock is lost or --max-hold is over, so prefer `hasp run`, which can.

Exit codes:
  0    the lock was held, and is released; with --detach, it is held
  64   wrong usage
  69   the store cannot be reached, or refuses the request
  75   the lock was not obtained in time; -E changes this code
  76   the lock is lost, or will be within seconds: stop the work
  130  Ctrl-C ended the wait for the lock; signal N gives 128 + N"#;

/// Hold a lock for a shell script, until standard input closes or a signal arrives
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Options {
    /// The name of the lock, such as `deploy` or `orders/42`
    #[arg(value_parser = key::parse)]
    key: LockKey,
    /// Leave the lock in the store for this time or until `hasp release`, print only its fencing token, and exit
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_ttl)]
    #[arg(conflicts_with_all = ["ignore_signals", "max_hold", "shared", "permits"])]
    detach: Option<Duration>,
    /// End only when standard input closes, so that an interrupted script keeps the lock while it cleans up
    #[arg(long)]
    ignore_signals: bool,
    #[command(flatten)]
    acquire: AcquireOptions,
    #[command(flatten)]
    store: StoreOptions,
}

pub(crate) fn run(options: &Options) -> Result<u8, Failure> {
    let mut store = options.acquire.fit(options.store.read()?);
    key::check(&options.key);
    if options.ignore_signals {
        if !input_can_close() {
            return Err(Failure::usage(
                "with --ignore-signals nothing would release the lock; connect a pipe to standard input",
            ));
        }
        SigSet::from_iter(signals::INTERRUPTING).thread_block().expect("the arguments are valid");
    }
    let outcome = runtime::block_on(async {
        let reads_input = options.detach.is_none() && input_can_close();
        let mut end = End::listen(reads_input)?;
        let backend = tokio::select! {
            backend = store.connect() => backend?,
            reason = end.reached() => return reason.before_the_lock(&options.key),
        };
        if options.detach.is_some() && !backend.guarantees().outlives_client {
            runtime::close(&backend).await;
            return Err(Failure::usage("on this store a lock ends with its process; leave out --detach"));
        }
        let mut client = options.acquire.client(&store, backend, &options.acquire.label("hasp hold", process::id()));
        let waited = tokio::select! {
            acquired = options.acquire.acquire(&mut client, slice::from_ref(&options.key), Waiter::Ordinary) => {
                acquired.map_or_else(Waited::Failed, |held| Waited::Acquired(held.into_guards().remove(0)))
            },
            reason = end.reached() => Waited::Interrupted(reason),
        };
        let locks = &client.locks;
        let outcome = match waited {
            Waited::Acquired(guard) => match options.detach {
                Some(time) => detach(locks, &store, guard, time).await,
                None => return hold(locks, guard, options.acquire.max_hold, &mut end).await,
            },
            Waited::Interrupted(reason) => reason.before_the_lock(&options.key),
            Waited::Failed(failure) => Err(failure),
        };
        acquire::shut_down(locks).await;
        outcome
    });
    options.acquire.with_conflict_code(outcome)
}

async fn hold(locks: &Locks, guard: LockGuard, max_hold: Option<Duration>, end: &mut End) -> Result<u8, Failure> {
    let max_hold_ends = max_hold.map(|limit| Moment::now().saturating_add(limit));
    let key = guard.key().clone();
    let lost = |reason: LossReason| Err(Failure::new(LOST, format!("`{key}` is lost: {reason}; stop the work")));
    // At most a third of the lease, so that a renewal has been tried before the lock is given up.
    let watch = guard.watch();
    let grace = GRACE.min(acquire::granted_ttl(&guard, max_hold) / 3);
    let token = guard.fencing_token().map_or_else(|| "-".to_owned(), |token| token.to_string());
    if let Err(failure) = output::print(&format!("{token} {}\n", process::id())) {
        acquire::shut_down(locks).await;
        return Err(failure);
    }
    if io::stdin().is_terminal() {
        tracing::info!("`{key}` is held until Ctrl-C");
    }
    let not_renewed = async {
        watch.expires_within(grace).await;
        // Near the end of `--max-hold`, the lease runs out although no renewal has failed, and `lost` reports that. The
        // grace is doubled because the lock's own count began before `max_hold_ends` was calculated.
        if max_hold_ends.is_some_and(|at| at.remaining() < grace * 2) {
            // Never finish, so that `guard.lost()` reports this case.
            std::future::pending::<()>().await;
        }
    };
    let reason = tokio::select! {
        biased;
        reason = guard.lost() => {
            if reason == LossReason::MaxHold {
                // Others may wait for it, so it must not stay in the store until its lease ends.
                acquire::shut_down(locks).await;
                let message = format!("`{key}` is lost: it was held for the maximum time, --max-hold; stop the work");
                return Err(Failure::new(LOST, message));
            }
            return lost(reason);
        }
        // The rest of the lease is left to the script, which may still work for a moment. So there is no release.
        () = not_renewed => {
            let rest = duration::rounded(guard.remaining());
            let message = format!("`{key}` cannot be renewed, and will be lost in {rest}");
            let cause = watch.renewal_error().map_or_else(|| "check the store".to_owned(), |error| for_users(&error));
            return Err(Failure::new(LOST, format!("{message}; stop the work before then ({cause})")));
        }
        reason = end.reached() => reason,
    };
    let interrupted = async {
        // A script that ends closes the input, and may send a signal at the same time. So only a second signal
        // interrupts the release.
        if matches!(reason, Reason::InputClosed) {
            end.signals.next().await;
        }
        end.signals.next().await
    };
    let released = tokio::select! {
        released = guard.release() => released?,
        signal = interrupted => {
            tracing::warn!(
                name: NO_DANGER,
                "the store has not confirmed the release of `{key}`; it is free when its lease ends"
            );
            return Ok(signals::exit_code(signal));
        }
    };
    acquire::shut_down(locks).await;
    match released {
        Release::Released => Ok(0),
        Release::NotHeld => lost(LossReason::NotHeld),
    }
}

/// Leaves the lock in the store for `time`. No background process renews it, because that could die unnoticed.
async fn detach(locks: &Locks, store: &Store, guard: LockGuard, time: Duration) -> Result<u8, Failure> {
    let token = guard.fencing_token().ok_or_else(grant::without_tokens)?;
    let backend = locks.backend();
    let granted = guard.grant().clone();
    let detached = async {
        if guard.release_after(time).await? == Release::Released && store.clock_margin().is_some() {
            keep_clock_margin(&**backend, &granted, time).await?;
        }
        grant::find(&**backend, &granted.claim.key, token).await?;
        output::print(&format!("{token}\n"))
    };
    let Err(failure) = detached.await else { return Ok(0) };
    // The token was not printed, so no later step could release the lock.
    if let Err(error) = backend.release(&granted).await {
        tracing::warn!("{}; if the lock is still held, use `hasp release` with --token {token}", for_users(&error));
    }
    Err(failure)
}

/// On Kubernetes, a delayed release drops the clock margin, because it assumes that the work is over. But here the
/// script keeps working. An ordinary renewal restores the margin, and its lease also outlives this process.
async fn keep_clock_margin(backend: &dyn Backend, grant: &Grant, time: Duration) -> lock_core::Result<()> {
    const PAUSE: Duration = Duration::from_millis(200);

    let renewal = [Renew::new(grant, time.max(backend.guarantees().min_ttl))];
    let give_up_at = Moment::now().saturating_add(lock_core::Options::new().unavailable_after);
    loop {
        match backend.renew(&renewal).await.remove(0) {
            Err(error) if error.is_temporary() && Moment::now() < give_up_at => sleep(PAUSE).await,
            renewed => return renewed.map(drop),
        }
    }
}

/// How the wait for the lock has ended.
enum Waited {
    Acquired(LockGuard),
    Interrupted(Reason),
    Failed(Failure),
}

/// What ends the hold.
struct End {
    signals: Signals,
    input: Option<oneshot::Receiver<()>>,
}

#[derive(Clone, Copy, Debug)]
enum Reason {
    Signal(Signal),
    InputClosed,
}

impl End {
    fn listen(reads_input: bool) -> Result<Self, Failure> {
        let signals = Signals::listen()?;
        if !reads_input {
            return Ok(Self { signals, input: None });
        }
        let (closed, input) = oneshot::channel();
        // A thread of its own, because a runtime waits for its blocking calls before it ends.
        thread::spawn(move || {
            // An error ends the input, too.
            drop(io::copy(&mut io::stdin().lock(), &mut io::sink()));
            drop(closed);
        });
        Ok(Self { signals, input: Some(input) })
    }

    /// Waits for a signal or for the end of the input. Cancel safe, but do not call it again after it has returned.
    async fn reached(&mut self) -> Reason {
        let closed = async {
            match &mut self.input {
                Some(input) => drop(input.await),
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            signal = self.signals.next() => Reason::Signal(signal),
            () = closed => Reason::InputClosed,
        }
    }
}

impl Reason {
    fn before_the_lock(self, key: &LockKey) -> Result<u8, Failure> {
        match self {
            Self::Signal(signal) => Ok(signals::exit_code(signal)),
            Self::InputClosed => {
                let message =
                    format!("standard input closed before `{key}` was free; keep it open while you need the lock");
                Err(Failure::new(NOT_OBTAINED, message))
            }
        }
    }
}

/// Returns whether standard input is a pipe or a file. A shell gives `/dev/null` to a command that it starts with `&`,
/// and stops one in the background that reads from the terminal.
fn input_can_close() -> bool {
    fs::metadata("/dev/stdin").is_ok_and(|input| !input.file_type().is_char_device())
}
