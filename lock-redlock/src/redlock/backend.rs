//! The operations that the driver calls. Most of them send one request to all nodes.

use std::sync::Arc;

use lock_core::backend::{
    Backend, Claim, Grant, Guarantees, Inspection, Renew, Renewal, Stop, Undone, async_trait, timeout,
};
use lock_core::{Effect, Error, ErrorKind, LockKey, Release, Result};

use super::Redlock;
use super::acquisition::Outcome;
use super::won_round::WonRound;
use crate::error::explain;
use crate::merge;
use crate::round::{Verdict, majority};
use crate::votes::End;

#[async_trait]
impl Backend for Redlock {
    fn name(&self) -> &str {
        Self::name(self)
    }

    fn guarantees(&self) -> Guarantees {
        let promised = if self.fenced { Self::FENCED_GUARANTEES } else { Self::GUARANTEES };
        Guarantees { wake_up: self.wake_up(), request_limit: self.options.read_limit(), ..promised }
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        let ttl = self.ttl(claim.lease.ttl(), "acquire", &claim.key)?;
        let entry = self.entry(claim, "acquire")?;
        match self.attempt(claim, &ttl, &entry).await? {
            Outcome::Granted(grant) => Ok(Some(grant)),
            Outcome::Refused(_) => Ok(None),
        }
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let ttl = self.ttl(claim.lease.ttl(), "acquire", &claim.key)?;
        let entry = self.entry(claim, "acquire")?;
        match self.attempt(claim, &ttl, &entry).await? {
            Outcome::Granted(grant) => Ok(Some(grant)),
            // Boxed, so that the future of a waiter does not enlarge that of an acquisition that need not wait.
            Outcome::Refused(refusals) => Box::pin(self.wait(claim, &ttl, &entry, stop, refusals)).await,
        }
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        self.renew_all(batch).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        let won = WonRound::of(grant).map(|won| {
            won.votes().end(End::Released);
            won.round.lock().mark_released();
            won.round.clone()
        });
        let (tally, limit) = self.release_all(&grant.claim, grant.ttl, "release", won, |was_there| was_there).await?;
        match tally.verdict {
            Verdict::Won => Ok(Release::Released),
            Verdict::Refused => Ok(Release::NotHeld),
            Verdict::Failed | Verdict::TooLate => {
                let error = explain(&tally, &self.nodes, limit, self.name(), "release");
                Err(error.with_key(&grant.claim.key))
            }
        }
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        // A node's reply counts as a yes whether the key existed or not, because it does not exist now. A majority of
        // such nodes is enough: the votes that may remain on a minority are not a lock.
        let (tally, limit) = self.release_all(claim, claim.lease.ttl(), "abandon", None, |_| Some(())).await?;
        match tally.verdict {
            // An acquiring request that the network has delayed may still arrive.
            Verdict::Won => Ok(Undone::MayStillLand),
            Verdict::Failed | Verdict::Refused | Verdict::TooLate => {
                Err(explain(&tally, &self.nodes, limit, self.name(), "abandon").with_key(&claim.key))
            }
        }
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let names = Arc::new(self.names(key, "inspect")?);
        let calls = self.calls(|nodes, at| {
            let names = Arc::clone(&names);
            async move { nodes[at].inspect(&names).await }
        });
        let seen = self.read("inspect", calls).await.map_err(|error| error.with_key(key))?;
        merge::inspection(&seen, self.nodes.len()).ok_or_else(|| {
            let says = "too few nodes answered to decide whether the lock is held; try again when all nodes are up";
            Error::new(ErrorKind::Unavailable, Effect::None, self.name(), "inspect", says).with_key(key)
        })
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        if self.options.prefix.is_empty() {
            let says = "without a prefix, locks cannot be distinguished from other keys; set `RedlockOptions::prefix`";
            return Err(Error::new(ErrorKind::Unsupported, Effect::None, self.name(), "list", says));
        }
        let prefix: Arc<str> = format!("{}{prefix}", self.options.prefix).into();
        let calls = self.calls(|nodes, at| {
            let prefix = Arc::clone(&prefix);
            async move { nodes[at].list(&prefix).await }
        });
        let found = self.read("list", calls).await?;
        let held = merge::held_keys(&found, self.nodes.len()).into_iter();
        // A name that is not a valid `LockKey` does not belong to a lock.
        Ok(held.filter_map(|key| LockKey::new(key.strip_prefix(&self.options.prefix)?).ok()).collect())
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        let names = Arc::new(self.names(key, "force_release")?);
        let limit = self.options.read_limit();
        let calls = self.calls(|nodes, at| {
            let names = Arc::clone(&names);
            async move { nodes[at].force_release(&names).await }
        });
        let tally = self.ask(limit, None, calls).await;
        match tally.verdict {
            Verdict::Won => Ok(Release::Released),
            Verdict::Refused => Ok(Release::NotHeld),
            // The lock is now free on a majority, and at least one of these nodes held it.
            Verdict::Failed if tally.yes.len() + tally.no >= majority(self.nodes.len()) => Ok(Release::Released),
            Verdict::Failed | Verdict::TooLate => {
                Err(explain(&tally, &self.nodes, limit, self.name(), "force_release").with_key(key))
            }
        }
    }

    async fn close(&self) -> Result<()> {
        // Connections close with their last clone. A node that answers within its limit gets its pending undo in this
        // time. The calls to the others continue, and their votes end with their ttl if the program ends first.
        let _ended_or_late = timeout(self.options.read_limit(), self.stragglers.ended()).await;
        Ok(())
    }
}
