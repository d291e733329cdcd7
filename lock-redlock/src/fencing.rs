//! The second round of an acquisition with fencing. [`mint`] computes the token, and
//! [`Redlock::fenced`](crate::Redlock::fenced) states what it guarantees.

use std::sync::Arc;

use lock_core::backend::Claim;
use lock_core::{Effect, Error, ErrorKind, FencingToken, Moment, Result};

use crate::entry::Entry;
use crate::error::{explain, too_late};
use crate::held_tokens::HeldTokens;
use crate::mint::{self, Reading};
use crate::node::Ballot;
use crate::nodes::Nodes;
use crate::round::{NO_DEADLINE, Verdict};
use crate::settings::Settings;

/// The token of the claim's earlier grant, if a majority still has the votes that won it. Without an earlier grant,
/// this sends no request.
pub(crate) async fn token_to_keep(
    nodes: &Nodes,
    settings: &Settings,
    tokens: &HeldTokens,
    claim: &Claim,
    entry: &Arc<Entry>,
) -> Option<FencingToken> {
    let held = tokens.get(claim, Moment::now())?;
    let calls = nodes.calls(|nodes, at| {
        let entry = Arc::clone(entry);
        async move { Ok(nodes[at].vote_of(&entry).await?.filter(|&round| round == held.round)) }
    });
    let tally = nodes.ask(nodes.timeout_for(&settings.options, claim.lease.ttl()), NO_DEADLINE, calls).await;
    (tally.verdict == Verdict::Won).then_some(held.token)
}

/// Makes a token from the `readings` of the first round, and stores it on a majority before that round's validity ends.
pub(crate) async fn mint_token(
    nodes: &Nodes,
    settings: &Settings,
    ballot: &Arc<Ballot>,
    valid_until: Moment,
    readings: &[Reading],
    kept: Option<FencingToken>,
) -> Result<FencingToken> {
    let token = mint::proposal(readings, kept.map(FencingToken::value));
    let calls = nodes.calls(|nodes, at| {
        let ballot = Arc::clone(ballot);
        async move { nodes[at].mint(&ballot, token).await }
    });
    let node_timeout = nodes.timeout_for(&settings.options, ballot.ttl.given);
    let tally = nodes.ask(node_timeout, Some(valid_until), calls).await;
    match tally.verdict {
        Verdict::Won => Ok(FencingToken::new(token)),
        Verdict::TooLate => Err(too_late(ballot.ttl.given, settings.name(), "acquire")),
        Verdict::Failed => Err(explain(&tally, nodes, node_timeout, settings.name(), "acquire")),
        Verdict::Refused => {
            let message = "the lock was lost, or another claim stored an equal or greater fencing token, before this \
                           claim's token was stored; try again";
            Err(Error::new(ErrorKind::Unavailable, Effect::Unknown, settings.name(), "acquire", message))
        }
    }
}
