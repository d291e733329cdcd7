//! Checks what the manual's table of the ways to connect says about waiters, whether it is yes or no.

use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::future::{join, select_all, try_join_all};
use lock_core::backend::WakeUp;
use lock_core::{Locks, Result};
use lock_stores::Failure;
use lock_stores::kind::Kind;
use lock_testkit::fault::{Armed, Proxy, Request};
use lock_testkit::support::{eventually, soon};
use tokio::time::sleep;

use crate::store::{Servers, fresh_key, patient};
use crate::waiters::{GAP, LONG_TURN, PERIOD, meanwhile, until_counted};
use crate::way::{Promise, Way};
use crate::{block_on, neighbour};

/// What a client gets last after its own release.
#[derive(Clone, Copy, Debug)]
enum Last {
    Message,
    Reply,
    /// They share a connection, so the server decides.
    Either,
}

pub(crate) fn wake_up_and_count(servers: &Servers) -> Result<(), Failure> {
    let (key, proxies) = (fresh_key(), servers.deployment.proxies()?);
    let _neighbour = neighbour::compete_for(&servers.client(), &[&key])?;
    let is_woken = servers.way.promises(Promise::WakeUp);
    let is_counted = servers.way.promises(Promise::Count) || servers.kind == Kind::Fair;
    block_on(soon(async {
        let holder = servers.client().connect(patient()).await?;
        let waiter = servers.client_through(&proxies).connect(patient()).await?;
        assert_eq!(waiter.backend().guarantees().wake_up != WakeUp::Poll, is_woken);
        let (guard, lock) = (holder.lock(&key)?.acquire().await?, waiter.lock(&key)?);
        let mut waiting = pin!(lock.acquire());
        if is_woken {
            let command = if servers.way == Way::Cluster { "SSUBSCRIBE" } else { "SUBSCRIBE" };
            let replies = arm(&proxies, |proxy| proxy.when(Request::command(command)).hold_reply());
            meanwhile(&mut waiting, pass_late(replies)).await;
        } else {
            meanwhile(&mut waiting, eventually("the waiter polls", async || requests(&proxies, &key) > 3)).await;
        }
        let is_expected =
            |count: Option<u64>| if is_counted { count == Some(1) } else { !matches!(count, Some(0 | 1)) };
        meanwhile(&mut waiting, until_counted(&holder, &key, is_expected)).await;

        let mut messages = arm(&proxies, |proxy| proxy.when_pushed(Request::any()).hold());
        guard.release().await?;
        if is_woken {
            pass_late(std::mem::take(&mut messages)).await;
        }
        waiting.await?.release().await?;
        assert!(messages.iter().all(|message| message.times_seen() == 0), "a waiter that polls has got a message");
        Ok(())
    }))
}

/// A slow machine can look like a step back. So there are several rounds, and each must pass.
pub(crate) fn turn(servers: &Servers) -> Result<(), Failure> {
    let rounds: &[_] = if servers.way.has_separate_messages() {
        &[Last::Message, Last::Reply, Last::Message, Last::Message]
    } else {
        &[Last::Either; 2]
    };
    let keys: Vec<_> = rounds.iter().map(|_| fresh_key()).collect();
    let _neighbour = neighbour::compete_for(&servers.client(), &keys)?;
    let proxies = servers.deployment.proxies()?;
    block_on(soon(async {
        let holder = servers.client().connect(patient()).await?;
        let rounds = rounds.iter().zip(&keys).zip(0..);
        try_join_all(rounds.map(async |((last, key), number)| {
            sleep(GAP * number).await;
            steps_back(servers, &proxies, &holder, key, *last).await
        }))
        .await?;
        Ok(())
    }))
}

/// The busy client has waited for its turn, so it is still subscribed when it releases the lock. The other waiter has
/// stopped. So nobody else has a turn, and the lock must stay free for a whole gap.
async fn steps_back(servers: &Servers, proxies: &[Proxy], holder: &Locks, key: &str, last: Last) -> Result<()> {
    let busy = servers.client_through(proxies).connect(patient()).await?.lock(key)?;
    let waiter = servers.client().connect(patient()).await?.lock(key)?;
    let first = holder.lock(key)?.acquire().await?;
    let (mut stopped, mut waiting) = (pin!(waiter.acquire()), pin!(busy.acquire()));
    meanwhile(&mut stopped, join(sleep(GAP), until_counted(holder, key, |count| count != Some(0)))).await;
    meanwhile(&mut waiting, sleep(LONG_TURN)).await;
    let (released, guard) = join(first.release(), waiting).await;
    let (guard, began) = (released.and(guard)?, Instant::now());

    let (mut replies, mut messages) = (Vec::new(), Vec::new());
    let release = Request::command("EVALSHA").with_part(key);
    match last {
        Last::Message => messages = arm(proxies, |proxy| proxy.when_pushed(Request::any().with_part(key)).hold()),
        Last::Reply => replies = arm(proxies, |proxy| proxy.when(release.clone()).hold_reply()),
        Last::Either => {}
    }
    // No message comes if the machine is so slow that the subscription has ended.
    let pass = |held| join(pass_late(held), std::future::pending::<()>());
    meanwhile(pass(replies), guard.release()).await?;
    let before = requests(proxies, key);
    let next = meanwhile(pass(messages), busy.acquire()).await?;
    let (free, has_inspected) = (began.elapsed(), requests(proxies, key) > before + 1);

    if servers.way.promises(Promise::Turn) {
        assert!(free >= GAP, "the busy client has taken the lock again after {free:.1?} (last: {last:?})");
        // A client that has stalled for a period is no longer busy.
        assert!(has_inspected || free >= PERIOD, "the busy client has not inspected the lock (last: {last:?})");
    } else {
        assert!(!has_inspected, "the busy client has done more than to take the lock");
    }
    next.release().await.map(drop)
}

fn arm(proxies: &[Proxy], fault: impl Fn(&Proxy) -> Armed) -> Vec<Armed> {
    proxies.iter().map(fault).collect()
}

/// Waits until one of the proxies holds something, and forwards that a little later.
async fn pass_late(faults: Vec<Armed>) {
    if !faults.is_empty() {
        select_all(faults.iter().map(|fault| Box::pin(fault.seen()))).await;
        sleep(Duration::from_millis(10)).await;
    }
}

/// How many requests have named this lock.
fn requests(proxies: &[Proxy], key: &str) -> usize {
    let of_lock = Request::any().with_part(key);
    proxies.iter().flat_map(Proxy::recent).filter(|request| of_lock.matches(request)).count()
}
