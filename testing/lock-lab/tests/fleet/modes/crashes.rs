//! Holders and waiters that are killed or stopped.

use std::time::Duration;

use lock_core::{ErrorKind, Fence, Mode, Moment};
use lock_stores::Failure;
use lock_testkit::history::{Op, Phase};

use super::holder::Order;
use super::play::{LONG, Play};
use super::{Stage, ZOOKEEPER, permit};
use crate::pace::judged;
use crate::store::Servers;

const TTL: Duration = Duration::from_secs(2);
/// A quarter of the ttl.
const TOO_SLOW: Duration = Duration::from_millis(500);
/// How long a waiter may need to notice that a hold has ended.
const NOTICE: Duration = Duration::from_secs(2);

pub(super) fn reader(stage: Stage, servers: &Servers) -> Result<(), Failure> {
    timed(stage, servers, |play| {
        play.hold("live", stage.reader(), TTL)?;
        play.hold("killed", stage.reader(), TTL)?;
        play.queue("writer", Mode::Exclusive, LONG, 1)?;
        play.process("killed").kill()?;
        play.until_holders(1)?;
        // Gives the writer the time to enter wrongly.
        play.next_renewal("live")?;
        play.next_renewal("live")?;
        play.expect("live", Order::Release, Phase::Ok)?;
        play.expect("writer", Order::Release, Phase::Ok)
    })
}

pub(super) fn permit_holder(stage: Stage, servers: &Servers) -> Result<(), Failure> {
    // A node of ZooKeeper ends with its session.
    let limit = NOTICE + if stage == ZOOKEEPER { 2 * TTL } else { TTL };
    let delay = timed(stage, servers, |play| {
        // The renewals of this holder must not keep the other hold alive.
        play.hold("live", permit(2), TTL)?;
        play.hold("killed", permit(2), TTL)?;
        play.queue("next", permit(2), LONG, 1)?;
        // The whole ttl is left just after a renewal.
        let renewal = play.next_renewal("killed")?;
        play.process("killed").kill()?;
        let delay = Duration::from_nanos(play.grant_of("next")?.t_ns.saturating_sub(renewal.t_ns));
        play.expect("live", Order::Release, Phase::Ok)?;
        if delay > limit { Err(format!("the permit was free only after {delay:?}").into()) } else { Ok(delay) }
    })?;
    println!("{}: a killed holder's permit is free after {delay:.2?}", stage.name());
    Ok(())
}

pub(super) fn stopped_reader(stage: Stage, servers: &Servers) -> Result<(), Failure> {
    Play::safely(stage, servers.client(), |play| {
        let (fence, stale) = (Fence::new(), play.hold("stopped", stage.reader(), TTL)?);
        play.process("stopped").stop()?;
        play.start("writer", Mode::Exclusive, LONG, None)?;
        fence.admit(play.token_of("writer")?)?;

        play.process("stopped").cont()?;
        play.event("stopped", "learns of its loss", |event| event.op == Op::Stop)?;
        assert_eq!(fence.check(stale).map_err(|error| error.kind()), Err(ErrorKind::Lost));
        play.expect("stopped", Order::Release, Phase::NotHeld)?;
        play.expect("writer", Order::Release, Phase::Ok)?;
        Ok(fence.check(play.hold("later", stage.reader(), LONG)?)?)
    })
}

pub(super) fn waiting_writer(stage: Stage, servers: &Servers) -> Result<(), Failure> {
    let delay = timed(stage, servers, |play| {
        play.hold("first", Mode::Shared, LONG)?;
        play.queue("killed", Mode::Exclusive, TTL, 1)?;
        play.queue("second", Mode::Shared, LONG, 2)?;
        play.process("killed").kill()?;
        let killed = Moment::now();
        // No release wakes it: the first reader holds the lock all the time.
        play.grant_of("second")?;
        let delay = Moment::now().saturating_duration_since(killed);
        play.expect("first", Order::Release, Phase::Ok)?;
        Ok(delay)
    })?;
    println!("{}: a killed waiting writer blocks a reader for {delay:.2?}", stage.name());
    Ok(())
}

/// For steps that need a short lease to be renewed in time.
fn timed<T>(stage: Stage, servers: &Servers, steps: impl Fn(&mut Play) -> Result<T, Failure>) -> Result<T, Failure> {
    judged(servers, TOO_SLOW, || Play::safely(stage, servers.client(), &steps))
}
