//! A driver's renewal arrives when it no longer holds the lock.
//!
//! A careful client sends no renewal after its deadline, but the network can still deliver one then. So each command of
//! a renewal is delayed in turn. The last play delays nothing, and shows what the holder sends after a pause.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt;
use futures_util::future::select_all;
use lock_core::Moment;
use lock_testkit::fault::{Armed, Proxy, Request};

use super::{Variant, next_request, requests};
use crate::contender::Contender;
use crate::driver::{AFTERMATH, ROUNDING, SHORT_LEASE, let_run, longest_stall_in};
use crate::failure::{Failure, NotPlayable};
use crate::scenario::case::Case;
use crate::scenario::steps::take_if_free;
use crate::scenario::turn::missed;

const FIRST_STEP: &str = "A acquires the lock with a short lease. The network delays its renewal, and A is paused.";

pub(super) const ANOTHERS: Variant = Variant {
    id: "S29",
    steps: &[
        FIRST_STEP,
        "The lease ends. B acquires the lock with a long lease, and is paused so that it repairs nothing.",
        "A's renewal arrives. A resumes for a moment, and is killed.",
        "A short lease later, C tries to acquire the lock, which B still holds.",
        "In a last play nothing is delayed. B has a short lease and is killed, A resumes, and C must get the lock.",
    ],
    play: |case| anothers(case).boxed(),
};

async fn anothers(case: &Case<'_>) -> Result<(), Failure> {
    let a = PausedHolder::start(case).await?;
    if a.delayed.is_empty() {
        let (b, c) = (case.successor("b").await?, case.successor("c").await?);
        b.acquire(case.short()).await?;
        b.kill()?;
        a.contender.cont()?;
        // Until B's lease has ended, only A may touch the entry. Otherwise C could be the one that extends it.
        let_run(SHORT_LEASE).await;
        return c.probe(case.short(), case.bound()).await;
    }
    let (b, c) = (case.lasting_successor("b").await?, case.contender("c").await?);
    b.acquire(case.long()).await?;
    b.stop()?;
    a.resume().await?;
    a.contender.kill()?;
    let_run(SHORT_LEASE + ROUNDING).await;
    take_if_free(case, &c).await
}

/// B holds the lock in between, because it does no harm to revive an entry that no other client has taken.
pub(super) const EXPIRED: Variant = Variant {
    id: "S31",
    steps: &[
        FIRST_STEP,
        "The lease ends. B acquires the lock, and releases it.",
        "A's renewal arrives, and A resumes. It must not recreate its entry, so B must get the lock again at once.",
        "In a last play nothing is delayed.",
    ],
    play: |case| expired(case).boxed(),
};

async fn expired(case: &Case<'_>) -> Result<(), Failure> {
    let a = PausedHolder::start(case).await?;
    case.needs_short_releases()?;
    let b = case.successor("b").await?;
    b.acquire(case.short()).await?.release().await?;
    let_run(AFTERMATH).await;
    let end_of_revived = Moment::now().saturating_add(SHORT_LEASE);
    a.resume().await?;
    if b.try_acquire(case.short()).await?.is_none() {
        // Some locks also answer "busy" after a timeout.
        b.probe(case.short(), AFTERMATH * 3).await?;
    } else if end_of_revived.remaining().is_zero() {
        return Err("this machine is too slow: an entry that the renewal has recreated may have ended again".into());
    }
    Ok(())
}

/// A, which was paused while it held the lock.
struct PausedHolder {
    contender: Contender,
    /// Its delayed request to each server. Empty in the last play.
    delayed: Vec<Armed>,
}

impl PausedHolder {
    async fn start(case: &Case<'_>) -> Result<Self, Failure> {
        let renewal = case.driver().and_then(|driver| driver.found.renewal.as_ref()).ok_or(NotPlayable::NO_RENEWAL)?;
        case.needs_leases()?;
        let contender = case.with_short_session("a").await?;
        contender.acquire(case.short()).await?;
        let mut delayed = Vec::new();
        if let Some(command) = renewal.get(case.turn - 1) {
            let_run(AFTERMATH).await;
            delayed.extend(contender.proxies().iter().map(|proxy| delay_second(proxy, command)));
            case.has_hit.store(true, Ordering::Relaxed);
            let seen = select_all(delayed.iter().map(|armed| armed.seen().boxed()));
            tokio::select! {
                biased;
                _ = seen => {}
                stall = longest_stall_in(SHORT_LEASE * 3) => return Err(missed(stall < SHORT_LEASE / 4)),
            }
            // The requests to the other servers may follow.
            let_run(AFTERMATH).await;
        }
        contender.stop()?;
        Ok(Self { contender, delayed })
    }

    /// Delivers the delayed request, and lets A finish its renewal or send the next one.
    async fn resume(&self) -> Result<(), Failure> {
        let earlier = requests(&self.contender);
        self.delayed.iter().for_each(Armed::release);
        // A may give up its renewal as soon as it runs again, so the request must have arrived by then.
        let_run(AFTERMATH).await;
        self.contender.cont()?;
        if self.delayed.is_empty() {
            next_request(&self.contender, earlier, SHORT_LEASE / 4).await;
        }
        let_run(AFTERMATH * 2).await;
        Ok(())
    }
}

/// The first request may name a script that the server does not know yet, and would then have no effect.
fn delay_second(proxy: &Proxy, command: &str) -> Armed {
    let (command, has_passed) = (Request::command(command), AtomicBool::new(false));
    let second = Request::matching(move |words| command.matches(words) && has_passed.swap(true, Ordering::Relaxed));
    proxy.when(second).hold_request()
}
