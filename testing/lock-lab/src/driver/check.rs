//! Tries a driver before the faults, so that a mistake in it is an error or a warning, and not a misleading cell.

mod habits;

use std::collections::HashSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::select_all;
use lock_core::Moment;
use lock_stores::adapter::{Running, Settings};
use lock_stores::driver::Found;
use lock_testkit::RedisServer;
use lock_testkit::fault::{Proxy, Request};
use nix::sys::signal::Signal;

use super::program::Reply;
use super::{
    AFTERMATH, BadDriver, Driver, LONG_LEASE, MOST_REQUESTS, Program, SHORT_LEASE, let_run, longest_stall_in,
    requests_from, within,
};
use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::progress::Progress;
use crate::replicas;
use crate::strategy::Strategy;

const NO_GRANT: &str = "did not grant a free lock";
const NO_SHORT_GRANT: &str = "did not grant a free lock with a short lease";

/// Checks on private servers that a driver keeps to the protocol, and fills in [what it finds](Driver::found).
///
/// # Errors
///
/// [`BadDriver`], or the error of a server that does not start.
///
/// # Cancel safety
///
/// Cancel safe: the servers and the driver end with the future.
pub async fn check(mut driver: Driver, progress: &Progress) -> Result<Strategy, Failure> {
    let servers = (driver.store.adapter().start)(&Settings::default())?;
    let proxies = servers.deployment().proxies()?;
    let found = find_with_replicas(&driver, &*servers, &proxies, progress).await;
    // A proxy that has met another protocol panics when it is dropped.
    let ends: Vec<_> = proxies.into_iter().map(|proxy| catch_unwind(AssertUnwindSafe(|| drop(proxy)))).collect();
    if ends.iter().any(Result::is_err) {
        let problem = "uses a protocol that the lab cannot read, such as TLS or the JSON gateway of etcd";
        return Err(BadDriver::new(&driver, problem).into());
    }
    driver.found = found?;
    Ok(Strategy::of_driver(driver))
}

/// Starts again with replicas if the driver waits for a fixed number of them, as `WAIT 1` does.
async fn find_with_replicas(
    driver: &Driver,
    servers: &dyn Running,
    proxies: &[Proxy],
    progress: &Progress,
) -> Result<Found, Failure> {
    let at = servers.deployment();
    let Some(master) = servers.downcast::<RedisServer>() else { return find(driver, &at, proxies, progress).await };
    let wait = proxies[0].when(Request::matching(|words| replicas_awaited_by(words).is_some())).hold_request();
    tokio::select! {
        biased;
        _ = wait.seen() => {}
        found = find(driver, &at, proxies, progress) => return found,
    }
    drop(wait);
    let awaited_replicas = proxies[0].recent().iter().find_map(|words| replicas_awaited_by(words));
    let awaited_replicas = awaited_replicas.ok_or("the proxy has not recorded the driver's WAIT")?;
    let _replicas = replicas::start(master, awaited_replicas).await?;
    let found = find(driver, &at, proxies, progress).await?;
    // All costs are measured on one server, and replicas would change those of the other locks.
    Ok(Found { awaited_replicas, has_timing: false, ..found })
}

fn replicas_awaited_by(request: &[Bytes]) -> Option<usize> {
    const MOST: usize = 5;

    let count = request.get(1).filter(|_| request[0].eq_ignore_ascii_case(b"WAIT"))?;
    str::from_utf8(count).ok()?.parse().ok().filter(|count| (1..=MOST).contains(count))
}

/// Only the first client, A, connects through these proxies.
async fn find(driver: &Driver, at: &Deployment, proxies: &[Proxy], progress: &Progress) -> Result<Found, Failure> {
    const NO_RELEASE: &str = "did not release its lock";

    let [first, second, third] = [(); 3].map(|()| new_key());
    let a = Program::start(driver, &at.urls_through(proxies), LONG_LEASE, None).await?;
    expect_ok(&a, "try", &first, NO_GRANT).await?;
    if !proxies.iter().flat_map(Proxy::recent).any(|request| driver.may_concern_a_lock(&request)) {
        let problem = "granted a lock without a request to the address in its arguments, so no fault could reach it";
        return Err(a.fail(problem).await);
    }
    expect_ok(&a, "release", &first, NO_RELEASE).await?;
    let b = Program::start(driver, &at.urls(), LONG_LEASE, None).await?;
    let halfway = Moment::now().saturating_add(LONG_LEASE / 2);
    expect_ok(&b, "try", &first, "did not grant a lock that it had released").await?;
    let earlier = proxies[0].recent().len();
    expect_ok(&a, "try", &second, "did not grant a free lock while one with another name was held").await?;
    let acquire = proxies[0].recent().iter().skip(earlier).filter_map(|request| driver.command_of(request)).collect();
    expect_ok(&a, "release", &second, NO_RELEASE).await?;

    let excludes = is_busy(&a, &first).await?;
    let (outlasts_its_lease, renewal) = tokio::try_join!(outlasts_its_lease(driver, at), renewal(driver, at))?;
    if excludes && !is_busy(&a, &first).await? && !halfway.remaining().is_zero() {
        let problem = "lost a lock long before the end of its lease; use the last argument, which is in milliseconds";
        return Err(b.fail(problem).await);
    }
    b.ask("release", &first).await?;
    let has_race = excludes && both_win_a_race(&a, proxies, &b).await?;
    let reenters = excludes && habits::reenters(driver, at).await?;
    let ends_with_connection = excludes && habits::ends_with_connection(driver, at, &b).await?;
    let skips_short_release = excludes && habits::skips_short_release(driver, at, &b).await?;

    // Each optional command has its own process, because a driver may end at a command that it does not know.
    expect_ok(&b, "acquire", &third, NO_GRANT).await?;
    let pairs = format!("{second} 2");
    let (token, times, has_held) =
        tokio::join!(b.numbers("token", &third, 1), a.numbers("time", &pairs, 2), answers_held(driver, at));
    let warn = |error: &Failure| progress.warn(format_args!("going on without an optional command: {error}"));
    let [has_token, has_timing] = [token, times].map(|answer| matches!(answer.inspect_err(warn), Ok(Ok(_))));
    let has_held = matches!(has_held.inspect_err(warn), Ok(true));
    // With `held`, the faults show whether it heeds a refusal.
    let is_blind = excludes && !has_held && renewal.as_ref().is_some_and(|commands| !commands.is_empty());
    let renews_lost_lock = is_blind && habits::renews_lost_lock(driver, at).await?;
    Ok(Found {
        has_token,
        has_timing,
        has_held,
        excludes_nobody: !excludes,
        has_race,
        acquire,
        renewal,
        outlasts_its_lease,
        ends_with_connection,
        reenters,
        renews_lost_lock,
        skips_short_release,
        awaited_replicas: 0,
    })
}

async fn answers_held(driver: &Driver, at: &Deployment) -> Result<bool, Failure> {
    let (key, holder) = (new_key(), Program::start(driver, &at.urls(), LONG_LEASE, None).await?);
    expect_ok(&holder, "acquire", &key, NO_GRANT).await?;
    if let Reply::Error(_) = holder.ask("held", &key).await? {
        return Ok(false);
    }
    // The second answer counts, because a driver may take every unknown command for a release.
    expect_ok(&holder, "held", &key, "denied a lock that it holds").await.map(|()| true)
}

/// What a holder sends by itself, for [`Found::renewal`].
async fn renewal(driver: &Driver, at: &Deployment) -> Result<Option<Vec<String>>, Failure> {
    const ATTEMPTS: usize = 5;

    let mut sent = Vec::new();
    for _ in 0..ATTEMPTS {
        let proxies = at.proxies()?;
        let holder = Program::start(driver, &at.urls_through(&proxies), SHORT_LEASE, None).await?;
        let watching = async {
            expect_ok(&holder, "acquire", &new_key(), NO_SHORT_GRANT).await?;
            let_run(AFTERMATH).await;
            let earlier = proxies[0].recent().len();
            tokio::time::sleep(SHORT_LEASE * 2).await;
            Ok::<_, Failure>(proxies[0].recent().split_off(earlier))
        };
        let (watched, stall) = tokio::join!(watching, longest_stall_in(SHORT_LEASE));
        sent = watched?;
        // After a stall, the holder may have lost its lock before its first renewal.
        if !sent.is_empty() || stall < SHORT_LEASE / 4 {
            break;
        }
    }
    let commands: Vec<_> = sent.iter().filter_map(|request| driver.command_of(request)).collect();
    let times = |command: &String| commands.iter().filter(|other| *other == command).count();
    // What only the first of several renewals sends, such as its script, cannot be delayed in a later one.
    let has_several = commands.iter().any(|command| times(command) > 1);
    let mut seen = HashSet::new();
    let usual = commands.iter().filter(|command| (times(command) > 1 || !has_several) && seen.insert(*command));
    Ok((!sent.is_empty()).then(|| usual.cloned().collect()))
}

/// Whether the lock of a paused holder is still held after twice its lease.
async fn outlasts_its_lease(driver: &Driver, at: &Deployment) -> Result<bool, Failure> {
    let (key, urls) = (new_key(), at.urls());
    let holder = Program::start(driver, &urls, SHORT_LEASE, None).await?;
    expect_ok(&holder, "acquire", &key, NO_SHORT_GRANT).await?;
    holder.processes().signal(Signal::SIGSTOP)?;
    let (next, ()) = tokio::join!(Program::start(driver, &urls, SHORT_LEASE, None), let_run(SHORT_LEASE * 2));
    let next = next?;
    Ok(next.ask("try", &key).await? == Reply::Busy)
}

/// Whether A and B both get a free lock if B tries between two requests of A. Each request is delayed in turn.
async fn both_win_a_race(a: &Program, proxies: &[Proxy], b: &Program) -> Result<bool, Failure> {
    /// After this time B counts as blocked, for example by A's transaction.
    const BLOCKED: Duration = Duration::from_secs(2);

    for turn in 2..=MOST_REQUESTS {
        let (key, (request, _)) = (new_key(), requests_from(&a.driver, turn));
        let held: Vec<_> = proxies.iter().map(|proxy| proxy.when(request.clone()).hold_request()).collect();
        let (mut first, mut second) = (pin!(a.ask("try", &key)), pin!(b.ask("try", &key)));
        let unhindered = tokio::select! {
            biased;
            _ = select_all(held.iter().map(|held| held.seen().boxed())) => None,
            reply = &mut first => Some(reply?),
        };
        if let Some(reply) = unhindered {
            drop(held);
            return release_if_granted(a, &key, &reply).await.map(|()| false);
        }
        let early = within(BLOCKED, &mut second).await.transpose()?;
        drop(held);
        let of_a = first.await?;
        let of_b = match early {
            Some(reply) => reply,
            None => second.await?,
        };
        release_if_granted(a, &key, &of_a).await?;
        release_if_granted(b, &key, &of_b).await?;
        if of_a == Reply::Ok && of_b == Reply::Ok {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn is_busy(program: &Program, key: &str) -> Result<bool, Failure> {
    match program.ask("try", key).await? {
        Reply::Error(line) => {
            Err(program.fail(&format!("answered `try` of a held lock with `{line}` instead of `busy`")).await)
        }
        reply => release_if_granted(program, key, &reply).await.map(|()| reply == Reply::Busy),
    }
}

/// A simple driver can hold only one lock at a time.
async fn release_if_granted(program: &Program, key: &str, reply: &Reply) -> Result<(), Failure> {
    if *reply == Reply::Ok {
        program.ask("release", key).await?;
    }
    Ok(())
}

async fn expect_ok(program: &Program, command: &str, key: &str, problem: &str) -> Result<(), Failure> {
    let answer = match program.ask(command, key).await? {
        Reply::Ok => return Ok(()),
        Reply::Busy => "busy".to_owned(),
        Reply::Lost => "lost".to_owned(),
        Reply::Error(line) => line,
    };
    Err(program.fail(&format!("{problem}: it answered `{command}` with `{answer}`")).await)
}

fn new_key() -> String {
    format!("check-{:x}", fastrand::u64(..))
}
