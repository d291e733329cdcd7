//! Flaws in the holder's deadline.

use lock_core::backend::{Backend, Grant, Renew, Renewal, async_trait};
use lock_core::{Moment, Result};
use lock_stores::flawed::{Flaw, SharedBackend, flawed};

use crate::mutant::Mutant;
use crate::strategy::kind::Kind;

pub(super) const ALL: &[Mutant] = &[TOKEN_FROM_REPLY, REDLOCK_FROM_REPLY];

/// A pull request to node-redlock (#167) proposed this. Every `now + ttl` after an `await` has the same effect.
const TOKEN_FROM_REPLY: Mutant = Mutant {
    name: "mutant-token-from-reply",
    summary: "like redis-token, but the deadline counts from the reply",
    kind: Kind::Token,
    connect: |endpoint| flawed(Kind::Token, endpoint, FromReply),
    flaw: "after a slow reply, the holder believes that it has more time than the store granted",
    detected_by: &["S06"],
};

const REDLOCK_FROM_REPLY: Mutant = Mutant {
    name: "mutant-redlock-from-reply",
    summary: "like redlock, but the deadline counts from the last reply of the majority",
    kind: Kind::Redlock,
    connect: |endpoint| flawed(Kind::Redlock, endpoint, FromReply),
    ..TOKEN_FROM_REPLY
};

struct FromReply;

#[async_trait]
impl Flaw for FromReply {
    async fn granted(&self, _: &SharedBackend, mut grant: Grant) -> Result<Grant> {
        grant.sent_at = Moment::now();
        Ok(grant)
    }

    async fn renew(&self, inner: &SharedBackend, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let renewals = inner.renew(batch).await;
        renewals.into_iter().map(|renewal| renewal.map(|renewal| Renewal::new(Moment::now(), renewal.ttl))).collect()
    }
}
