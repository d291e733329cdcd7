//! Restarts of the server, and steps of clocks. The assumptions of `docs/safety.md` say which of them a hold survives.
//!
//! Only a forward step on Redis or PostgreSQL may let a writer in beside a reader, and a fence must then reject that
//! reader. The tests cannot step the clock of etcd or of a Redis Cluster.

use std::time::Duration;

use lock_clock::{Clock, Clocks, Slot};
use lock_core::{ErrorKind, Fence, Mode};
use lock_stores::Failure;
use lock_testkit::history::{Anomaly, Op, Phase};
use lock_testkit::support::block_until;

use super::holder::Order;
use super::play::{LONG, Play};
use super::{Stage, ZOOKEEPER, permit};
use crate::store::{Client, Servers};

const DAY: Duration = Duration::from_secs(86_400);

pub(super) fn restart(stage: Stage) -> Result<(), Failure> {
    let servers = stage.start(None)?;
    if stage != ZOOKEEPER {
        return survive(stage, servers.client(), [None; 4], |key| servers.restart(key));
    }
    // A server that is still starting may accept a client and never answer it. With the long sessions of these tests,
    // that client would wait for most of a minute.
    let proxies = servers.deployment.proxies()?;
    survive(stage, servers.client_through(&proxies), [None; 4], |key| {
        proxies[0].refuse_connections();
        servers.restart(key)?;
        Ok(proxies[0].accept_connections()?)
    })
}

/// No assumption is about the wall clock of a client.
pub(super) fn client_clocks(stage: Stage, servers: &Servers) -> Result<(), Failure> {
    let clocks = Clocks::start()?;
    let (fast, slow) = (clocks.slot()?, clocks.slot()?);
    survive(stage, servers.client(), [&fast, &slow, &slow, &fast].map(Some), |_| {
        fast.step_wall_forward(DAY)?;
        Ok(slow.step_wall_back(DAY)?)
    })
}

/// ZooKeeper ends sessions by its monotonic clock, so A3 holds.
pub(super) fn unused_wall_clock(stage: Stage) -> Result<(), Failure> {
    let slot = Clocks::start()?.slot()?;
    let servers = stage.start(Some(&slot))?;
    survive(stage, servers.client(), [None; 4], |_| Ok(slot.step_wall_forward(DAY)?))?;
    survive(stage, servers.client(), [None; 4], |_| Ok(slot.step_wall_back(2 * DAY)?))
}

/// A step back only prolongs the holds. A step forward breaks A3, and only the tokens protect the resource.
pub(super) fn wall_clock(stage: Stage) -> Result<(), Failure> {
    let slot = Clocks::start()?.slot()?;
    let servers = stage.start(Some(&slot))?;
    // Valkey notices a step only after a while.
    let shown =
        |()| block_until("the server shows the step", || slot.prove(Clock::Wall, || servers.wall_clock()).is_ok());
    survive(stage, servers.client(), [None; 4], |_| Ok(slot.step_wall_back(DAY).map(shown)?))?;

    let mut play = Play::new(stage, servers.client())?;
    let stale = [play.hold("a", stage.reader(), LONG)?, play.hold("b", stage.reader(), LONG)?];
    slot.step_wall_forward(2 * DAY).map(shown)?;
    let fence = Fence::new();
    fence.admit(play.hold("writer", Mode::Exclusive, LONG)?)?;
    assert_eq!(stale.map(|token| fence.check(token).map_err(|error| error.kind())), [Err(ErrorKind::Lost); 2]);
    play.expect("writer", Order::Release, Phase::Ok)?;

    // The former holds neither count in the next group, nor return to it, nor end it.
    fence.check(play.hold("next", permit(1), LONG)?)?;
    play.expect("a", Order::Renew, Phase::NotHeld)?;
    play.expect("b", Order::Release, Phase::NotHeld)?;
    play.until_holders(1)?;
    play.expect("next", Order::Release, Phase::Ok)?;
    let events = play.end();
    assert_ne!(Anomaly::InLeaseOverlap.find(&events), [], "the readers have not relied on their leases");
    assert_eq!(Anomaly::TokenRegression.find(&events), []);
    Ok(())
}

/// Two readers hold the lock during `upset`, and keep it until they release it. Then a permit that has waited since
/// before gets it, and a writer that has come afterwards. The slots are theirs, in this order.
fn survive(
    stage: Stage,
    client: Client,
    slots: [Option<&Slot>; 4],
    upset: impl FnOnce(&str) -> Result<(), Failure>,
) -> Result<(), Failure> {
    Play::safely(stage, client, |play| {
        for (reader, slot) in ["a", "b"].into_iter().zip(slots) {
            play.start(reader, stage.reader(), LONG, slot)?;
            play.answer(reader, Op::Acquire, Phase::Ok)?;
        }
        play.start("permit", permit(2), LONG, slots[2])?;
        play.waits("permit", 1)?;

        upset(&play.key)?;
        play.expect("a", Order::Renew, Phase::Ok)?;
        play.until_holders(2)?;
        play.start("writer", Mode::Exclusive, LONG, slots[3])?;
        play.answer("writer", Op::Acquire, Phase::Busy)?;
        play.expect("b", Order::Renew, Phase::Ok)?;

        // A store need not keep the order of its waiters.
        let waiters = ["permit", "writer"];
        waiters.into_iter().try_for_each(|waiter| play.order(waiter, Order::Release))?;
        ["a", "b"].into_iter().try_for_each(|reader| play.expect(reader, Order::Release, Phase::Ok))?;
        waiters.into_iter().try_for_each(|waiter| play.answer(waiter, Op::Release, Phase::Ok))
    })
}
