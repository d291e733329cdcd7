//! The second round of an acquisition with fencing. [`mint`] computes the token, and
//! [`Redlock::fenced`](crate::Redlock::fenced) states what it guarantees.

use std::sync::Arc;

use lock_core::{Effect, Error, ErrorKind, FencingToken, Moment, Result};

use crate::error::{explain, too_late};
use crate::held_tokens::HeldToken;
use crate::mint::{self, Reading};
use crate::node::Ballot;
use crate::nodes::Nodes;
use crate::round::Verdict;
use crate::settings::Settings;

/// Chooses the token of a lease from the `readings` of the first round. `held` is from an earlier grant of the claim.
pub(crate) fn choose_token(readings: &[Reading], held: Option<HeldToken>, valid_until: Moment) -> HeldToken {
    match held {
        Some(held) if Moment::now() < held.valid_until && mint::is_current(held.token.value(), readings) => {
            HeldToken { valid_until: valid_until.max(held.valid_until), ..held }
        }
        _ => HeldToken { token: FencingToken::new(mint::proposal(readings)), valid_until },
    }
}

/// Stores a token on a majority, before the validity of the first round ends.
pub(crate) async fn store_token(
    nodes: &Nodes,
    settings: &Settings,
    ballot: &Arc<Ballot>,
    token: FencingToken,
    valid_until: Moment,
) -> Result<()> {
    let calls = nodes.calls(|nodes, at| {
        let ballot = Arc::clone(ballot);
        async move { nodes[at].mint(&ballot, token.value()).await }
    });
    let node_timeout = nodes.timeout_for(&settings.options, ballot.ttl.given);
    let tally = nodes.ask(node_timeout, Some(valid_until), calls).await;
    match tally.verdict {
        Verdict::Won => Ok(()),
        Verdict::TooLate => Err(too_late(ballot.ttl.given, settings.name(), "acquire")),
        Verdict::Failed => Err(explain(&tally, nodes, node_timeout, settings.name(), "acquire")),
        Verdict::Refused => {
            let message = "the lock was lost, or another claim stored an equal or greater fencing token, before this \
                           claim's token was stored; try again";
            Err(Error::new(ErrorKind::Unavailable, Effect::Unknown, settings.name(), "acquire", message))
        }
    }
}
