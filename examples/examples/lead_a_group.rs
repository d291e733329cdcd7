//! How does one process of a group lead, and another one take over?
//!
//! Every process calls `elect`. The one that gets the lock leads, and the others wait. A leader that loses the lock has
//! its work cancelled, and stands again. An outage of the store ends no election, but `shutdown` does.

use std::time::Duration;

use lock_core::{ErrorKind, FencingToken, Lease, LockGuard, Locks, Options, Result};
use lock_redis::Token;
use lock_testkit::RedisServer;
use tokio::sync::watch;
use tokio::time::sleep;

struct Member {
    name: &'static str,
    locks: Locks,
    /// What this example observes: the last leader.
    leader: watch::Sender<(&'static str, Option<FencingToken>)>,
}

impl Member {
    async fn lead_or_stand_by(&self) -> Result<()> {
        match self.locks.lock("billing-leader")?.elect(async |guard| self.lead(guard).await).await {
            Err(error) if error.kind() == ErrorKind::ShutDown => Ok(()),
            ended => ended,
        }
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
        let locks = Locks::with_options(Token::connect(&redis.url()).await?, options);
        let member = Member { name, locks: locks.clone(), leader: sender.clone() };
        println!("{name}: starts, and stands by");
        members.push((name, locks, tokio::spawn(async move { member.lead_or_stand_by().await })));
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
    for (name, locks, ended) in members {
        println!("{name}: shuts down");
        locks.shutdown().await?;
        ended.await??;
        leader.wait_for(|(next, _)| *next != leads).await?;
    }
    Ok(())
}
