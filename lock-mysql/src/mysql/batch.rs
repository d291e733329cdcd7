//! Renews many locks in one request, although its reply only counts them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::{Renew, Renewal};
use lock_core::{Effect, Error, ErrorKind, FencingToken, Result};
use sqlx::Row;

use super::{MySql, row_of, row_with};
use crate::error::{Failure, NAME};
use crate::pool::Request;

/// How often one call tries to renew a batch without the rows that it has found lost or blocked.
const ROUNDS: usize = 3;

/// The conditions for rows, as [`row_of`] writes them.
type Rows = BTreeSet<String>;

/// Renews the grants that ask for the same ttl together.
pub(super) async fn renew(mysql: &MySql, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
    let mut groups = BTreeMap::<_, Rows>::new();
    for renew in batch {
        groups.entry((renew.ttl, renew.last)).or_default().insert(row_of(renew.grant));
    }
    let request = Request::Renewal { deadline: batch.iter().map(|renew| renew.deadline).min().flatten() };
    let renewals = groups.into_iter().map(|((ttl, is_last), mut rows)| async move {
        let mut left_out = HashMap::new();
        let others = renew_rows(mysql, request, &mut rows, ttl, is_last, &mut left_out).await;
        ((ttl, is_last), Answers { left_out, others })
    });
    let answers: HashMap<_, _> = join_all(renewals).await.into_iter().collect();
    batch.iter().map(|renew| answers[&(renew.ttl, renew.last)].of(renew)).collect()
}

/// What has become of the rows of one group.
struct Answers {
    left_out: HashMap<String, Error>,
    others: Result<Renewal>,
}

impl Answers {
    fn of(&self, renew: &Renew<'_>) -> Result<Renewal> {
        let answer = self.left_out.get(&row_of(renew.grant)).cloned().map_or_else(|| self.others.clone(), Err);
        answer.map_err(|error| error.with_key(&renew.grant.claim.key))
    }
}

/// Renews all `rows`, after it has moved those to `left_out` that are lost, or that a transaction has locked.
async fn renew_rows(
    mysql: &MySql,
    request: Request,
    rows: &mut Rows,
    ttl: Duration,
    is_last: bool,
    left_out: &mut HashMap<String, Error>,
) -> Result<Renewal> {
    let error = |kind, effect, problem| Error::new(kind, effect, NAME, "renew", problem);
    let lost = || error(ErrorKind::Lost, Effect::None, "the lock has expired or was taken away");
    let explain = |failure: Failure| mysql.table.explain(&failure, "renew");
    let ttl = mysql.guarantees.round_ttl(ttl, NAME, "renew")?;
    for _ in 0..ROUNDS {
        let any_row = Vec::from_iter(rows.iter().map(String::as_str)).join(" OR ");
        let (reason, filter) = match mysql.extend(request, &any_row, ttl, is_last).await {
            Ok(reply) if reply.count == rows.len() as u64 => return Ok(Renewal::new(reply.sent_at, ttl)),
            Ok(reply) if reply.count == 0 => return Err(lost()),
            Ok(_) => (lost(), ""),
            Err(failure) if failure.is_blocked() && rows.len() > 1 => (explain(failure), "FOR UPDATE SKIP LOCKED"),
            Err(failure) if mysql.is_dropped(&failure) => return Err(lost()),
            Err(failure) => return Err(explain(failure)),
        };
        let found = held_among(mysql, request, &format!("({any_row}) {filter}")).await;
        let found = found.map_err(|failure| explain(failure).with_effect(Effect::Unknown))?;
        left_out.extend(rows.difference(&found).map(|row| (row.clone(), reason.clone())));
        rows.retain(|row| found.contains(row));
        if rows.is_empty() {
            return Err(reason);
        }
    }
    Err(error(ErrorKind::Unavailable, Effect::Unknown, "other locks of the same request were lost or blocked"))
}

async fn held_among(mysql: &MySql, request: Request, rows: &str) -> Result<Rows, Failure> {
    let found = mysql.select(request, "name, claim, token", rows).await?;
    let conditions = found.iter().map(|row| {
        let token = FencingToken::new(row.try_get_unchecked("token")?);
        Ok(row_with(row.try_get("name")?, row.try_get("claim")?, Some(token)))
    });
    conditions.collect()
}
