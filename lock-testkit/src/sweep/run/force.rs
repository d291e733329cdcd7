//! A forced release. It ends the promises of the present holders, and of no later one.

use std::mem;

use lock_core::Moment;
use tokio::time::{sleep, timeout};

use super::progress::Retry;
use super::{PAUSE, Run};
use crate::sweep::timeline::lock;

impl Run {
    pub(super) async fn force(&self, client: &'static str) {
        for held in mem::take(&mut *lock(&self.guards)) {
            self.checks.ends(held.number, Moment::now());
            lock(&self.forced).push(held);
        }
        let key = &self.checks.key;
        let force = self.clients[client].locks.backend().force_release(key);
        if let Some(answer) = self.call(client, Retry::Never, force).await {
            return self.timeline.note(client, format_args!("{answer:?}"));
        }
        while let Err(error) = self.rival.backend().force_release(key).await {
            self.timeline.note("rival", error);
            sleep(PAUSE).await;
        }
    }

    /// A guard that is valid for one more lease has been renewed after the forced release. Without a token, a store
    /// cannot tell its grant from the one that a late request of the same claim has created.
    pub(super) async fn notice(&self) {
        let forced = mem::take(&mut *lock(&self.forced));
        for held in forced {
            let _loss = timeout(self.ttl, held.guard.lost()).await;
            if held.guard.is_held() && held.guard.fencing_token().is_some() {
                self.checks.violated(format_args!("{} has renewed a grant that was released by force", held.client));
            }
            self.release(held).await;
        }
    }
}
