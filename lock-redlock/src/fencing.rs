//! The second round of an acquisition with fencing. [`mint`] computes the token, and
//! [`Redlock::fenced`](crate::Redlock::fenced) states what it guarantees.

use std::sync::Arc;

use lock_core::{Effect, Error, ErrorKind, FencingToken, Moment, Result};
use lock_redis::Ttl;

use crate::entry::Entry;
use crate::error::{explain, too_late};
use crate::mint::{self, Reading};
use crate::nodes::Nodes;
use crate::round::Verdict;
use crate::settings::Settings;

/// Makes a token from the `readings` of the first round, and stores it on a majority before that round's validity ends.
pub(crate) async fn mint_token(
    nodes: &Nodes,
    settings: &Settings,
    entry: &Arc<Entry>,
    ttl: &Ttl,
    valid_until: Moment,
    readings: &[Reading],
) -> Result<FencingToken> {
    let token = mint::proposal(readings);
    let calls = nodes.calls(|nodes, at| {
        let (entry, ttl) = (Arc::clone(entry), ttl.clone());
        async move { nodes[at].mint(&entry, token, &ttl).await }
    });
    let node_timeout = nodes.timeout_for(&settings.options, ttl.given);
    let tally = nodes.ask(node_timeout, Some(valid_until), calls).await;
    match tally.verdict {
        Verdict::Won => Ok(FencingToken::new(token)),
        Verdict::TooLate => Err(too_late(ttl.given, settings.name(), "acquire")),
        Verdict::Failed => Err(explain(&tally, nodes, node_timeout, settings.name(), "acquire")),
        Verdict::Refused => {
            let message = "the lock was lost, or another claim stored an equal or greater fencing token, before this \
                           claim's token was stored; try again";
            Err(Error::new(ErrorKind::Unavailable, Effect::Unknown, settings.name(), "acquire", message))
        }
    }
}
