//! The operations of the contract.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{
    Backend, Claim, Grant, Guarantees, Inspection, Renew, Renewal, Stop, Undone, WakeUp, async_trait,
};
use lock_core::{Effect, Error, ErrorKind, LockKey, Release, Result};
use sqlx::Row as _;
use sqlx::postgres::PgRow;

use super::acquisition::Caller;
use super::{Lease, NAME};
use crate::error::{Failure, explain};
use crate::ttl::micros;
use crate::wire::connections::Answer;
use crate::wire::row::{duration, id, token};
use crate::wire::value::Value;

/// How many leases one statement renews, so that it ends well before its limit.
const BATCH: usize = 1_000;

#[async_trait]
impl Backend for Lease {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        let wake_up = if self.wake_ups.is_some() { WakeUp::Queue } else { WakeUp::Poll };
        Guarantees { wake_up, request_limit: self.connections.limit(), ..Self::GUARANTEES }
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        match self.attempt(&Caller::new(claim, &Stop::new()), None).await? {
            Attempt::Granted(grant) => Ok(Some(grant)),
            Attempt::Busy { .. } => Ok(None),
        }
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let caller = Caller::new(claim, stop);
        match &self.wake_ups {
            Some(wake_ups) => self.wait(wake_ups, &caller).await,
            None => wait::poll(stop, self.poll_interval, || self.attempt(&caller, None)).await,
        }
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let mut renewals = Vec::with_capacity(batch.len());
        for some in batch.chunks(BATCH) {
            renewals.extend(self.renew_some(some).await);
        }
        renewals
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        self.free(&grant.claim.key, &id(&grant.claim), "release").await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        let id = id(claim);
        self.free(&claim.key, &id, "abandon").await?;
        self.leave(&claim.key, &id, "abandon").await?;
        // The server may still run a statement whose reply did not arrive.
        Ok(Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let explain = |failure| explain(failure, NAME, "inspect").with_key(key);
        let values = [Value::Text(key.as_str())];
        let Answer { rows, .. } = self.connections.run(&self.statements.inspect, &values).await.map_err(explain)?;
        let read = || -> Result<(Inspection, bool), sqlx::Error> {
            let row = rows.first().ok_or(sqlx::Error::RowNotFound)?;
            let mut inspection = Inspection::default();
            inspection.holder = row.try_get("claim")?;
            inspection.held = inspection.holder.is_some();
            inspection.label = row.try_get("label")?;
            inspection.fencing_token = row.try_get::<Option<i64>, _>("token")?.map(token);
            inspection.remaining = row.try_get::<Option<i64>, _>("remaining")?.map(duration);
            // Waiters that poll are not in the queue.
            if self.wake_ups.is_some() {
                inspection.waiters = Some(row.try_get::<i64, _>("waiters")?.unsigned_abs());
            }
            Ok((inspection, row.try_get("may_be_blocked")?))
        };
        let (mut inspection, may_be_blocked) = read().map_err(Failure::Request).map_err(explain)?;
        if may_be_blocked && let Some(blocker) = self.blockers().of(key).await.map_err(explain)?.into_iter().next() {
            blocker.show_in(&mut inspection);
        }
        Ok(inspection)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        let explain = |failure| explain(failure, NAME, "list");
        let Answer { rows, .. } =
            self.connections.run(&self.statements.list, &[Value::Text(prefix)]).await.map_err(explain)?;
        let names = rows.iter().map(|row| row.try_get::<String, _>("name")).collect::<Result<BTreeSet<_>, _>>();
        let mut names = names.map_err(Failure::Request).map_err(explain)?;
        names.extend(self.blockers().with_prefix(prefix).await.map_err(explain)?.into_iter().map(|found| found.name));
        // A row that another program has written may have an invalid name.
        Ok(names.iter().filter_map(|name| LockKey::new(name).ok()).collect())
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        let explain = |failure| explain(failure, NAME, "force_release").with_key(key);
        let Inspection { holder, fencing_token, blocked_by, .. } = self.inspect(key).await?;
        if blocked_by.is_some() {
            let was_blocked = self.blockers().end_all(key).await.map_err(explain)?;
            return Ok(if was_blocked { Release::Released } else { Release::NotHeld });
        }
        // The request names the grant, because it may arrive after the next one, which may even be of the same claim.
        let Some((holder, token)) = holder.zip(fencing_token) else { return Ok(Release::NotHeld) };
        let values = [Value::Text(key.as_str()), Value::Text(&holder), Value::Integer(token.value().cast_signed())];
        self.run_release(&self.statements.force_release, &values).await.map_err(explain)
    }

    async fn close(&self) -> Result<()> {
        if let Some(wake_ups) = &self.wake_ups {
            wake_ups.close();
        }
        Ok(())
    }
}

impl Lease {
    async fn renew_some(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let ids: Vec<_> = batch.iter().map(|renew| id(&renew.grant.claim)).collect();
        let ttls: Vec<_> = batch.iter().map(|renew| micros(renew.ttl, NAME, "renew")).collect();
        // An invalid ttl is refused below, and -1 changes no lease unless the renewal is the last one.
        let wanted: Vec<_> = ttls.iter().map(|ttl| *ttl.as_ref().unwrap_or(&-1)).collect();
        let are_last: Vec<_> = batch.iter().zip(&ttls).map(|(renew, ttl)| renew.last && ttl.is_ok()).collect();
        let names: Vec<_> = batch.iter().map(|renew| renew.grant.claim.key.as_str()).collect();
        let claims: Vec<_> = ids.iter().map(String::as_str).collect();
        let values =
            [Value::Texts(&names), Value::Texts(&claims), Value::Integers(&wanted), Value::Booleans(&are_last)];
        let answer = self.connections.renew(&self.statements.renew, &values).await;
        let answer = answer.and_then(|Answer { sent_at, rows, .. }| {
            let read = |row: &PgRow| Ok((row.try_get("claim")?, row.try_get("answer")?));
            let answers: HashMap<String, String> =
                rows.iter().map(read).collect::<Result<_, _>>().map_err(Failure::Request)?;
            Ok((sent_at, answers))
        });
        let answer = answer.map_err(|failure| explain(failure, NAME, "renew"));
        self.upkeep.run_if_due(0);
        let renewals = batch.iter().zip(&ids).zip(ttls).map(|((renew, id), ttl)| {
            let renewal = || {
                let (ttl, (sent_at, answers)) = (ttl?, answer.as_ref().map_err(Clone::clone)?);
                match answers.get(id).map(String::as_str) {
                    Some("renewed") => Ok(Renewal::new(*sent_at, Duration::from_micros(ttl.unsigned_abs()))),
                    Some(_) => Err(explain(Failure::Locked, NAME, "renew")),
                    None => Err(Error::new(ErrorKind::Lost, Effect::None, NAME, "renew", "the lock is no longer held")),
                }
            };
            renewal().map_err(|error| error.with_key(&renew.grant.claim.key))
        });
        renewals.collect()
    }
}
