//! How does one process of a group lead, and another one take over?
//!
//! Every process calls `elect`. The one that gets the lock leads, and the others wait. A leader that loses the lock has
//! its work cancelled, and becomes a candidate again. The election continues after an outage of the store.
//!
//! To stop a process, call `shutdown`. It releases the lock when the work has stopped.

use std::time::Duration;

use lock_any::{Connector, FencingToken, Lease, LockGuard, Locks, Options, Result};
use lock_testkit::RedisServer;
use tokio::sync::{oneshot, watch};
use tokio::time::sleep;

struct Member {
    name: &'static str,
    locks: Locks,
    /// What this example observes: the last leader.
    leader: watch::Sender<(&'static str, Option<FencingToken>)>,
}

impl Member {
    async fn lead_or_stand_by(&self, sigterm: oneshot::Receiver<()>) -> Result<()> {
        let leadership = self.locks.lock("billing-leader")?;
        let ended = tokio::select! {
            ended = leadership.elect(async |guard| self.lead(guard).await) => ended,
            _ = sigterm => Ok(()),
        };
        ended.and(self.locks.shutdown().await)
    }

    async fn lead(&self, guard: &LockGuard) {
        println!("{}: leads", self.name);
        self.leader.send_replace((self.name, guard.fencing_token()));
        std::future::pending::<()>().await; // works until it is cancelled
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let redis = RedisServer::start()?;
    let (sender, mut leader) = watch::channel(("nobody", None));
    let mut members = Vec::new();
    for name in ["first process", "second process"] {
        let options = Options::new().with_lease(Lease::renewed(Duration::from_millis(500)));
        let locks = Connector::new(redis.url()).with_options(options).connect().await?;
        let member = Member { name, locks, leader: sender.clone() };
        println!("{name}: starts, and stands by");
        let (stop, sigterm) = oneshot::channel();
        members.push((name, stop, tokio::spawn(async move { member.lead_or_stand_by(sigterm).await })));
    }
    let (_, before) = *leader.wait_for(|(_, token)| token.is_some()).await?;

    println!("the store does not answer for longer than the lease");
    redis.stop()?;
    sleep(Duration::from_millis(700)).await;
    redis.cont()?;
    println!("the store answers again");
    // The greater token lets a resource refuse a late write of the earlier leader.
    let (leads, _) = *leader.wait_for(|(_, token)| *token > before).await?;

    // An update replaces one process after the other, here the leader first. Its lock is free at once.
    members.sort_by_key(|(name, ..)| *name != leads);
    for (name, stop, ended) in members {
        println!("{name}: shuts down");
        drop(stop);
        ended.await??;
        leader.wait_for(|(next, _)| *next != leads).await?;
    }
    Ok(())
}
