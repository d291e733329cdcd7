//! Reads the replies of the scripts. No I/O.

use std::time::Duration;

use crate::mint::Reading;

/// A held lock, as one node reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeView {
    pub(crate) value: String,
    /// The exact value, which another library may have filled with any bytes.
    pub(crate) bytes: Vec<u8>,
    pub(crate) remaining: Option<Duration>,
    pub(crate) fence: Option<Fence>,
}

/// The last token, and the claim that minted it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fence {
    pub(crate) token: u64,
    pub(crate) claim: String,
}

impl NodeView {
    /// `remaining_millis` is zero for a lock without a ttl.
    pub(crate) fn new(bytes: &[u8], remaining_millis: u64, fence: Option<Fence>) -> Self {
        let value = String::from_utf8_lossy(bytes).into_owned();
        Self {
            value,
            bytes: bytes.to_vec(),
            remaining: (remaining_millis > 0).then(|| Duration::from_millis(remaining_millis)),
            fence,
        }
    }
}

/// A node's vote, or why it refuses.
pub(crate) type Vote = Result<Reading, Refusal>;

/// The lock that another claim holds on a node.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) holder: NodeView,
    /// How many clients wait for the lock, as far as the node knows.
    pub(crate) waiters: u64,
}

/// Reads the two items that `acquire.lua` returns. Returns `None` if the script cannot have returned them.
pub(crate) fn parse_vote(numbers: &[u64], held: Option<&[u8]>) -> Option<Vote> {
    const REFUSED: u64 = 0;
    const VOTED: u64 = 1;

    match (numbers, held) {
        (&[REFUSED, remaining, waiters], Some(held)) => {
            Some(Err(Refusal { holder: NodeView::new(held, remaining, None), waiters }))
        }
        ([VOTED], None) => Some(Ok(Reading::default())),
        (&[VOTED, last, seconds, micros], None) => {
            let time = seconds.checked_mul(1_000_000)?.checked_add(micros)?;
            Some(Ok(Reading { last, time, delay_end: None }))
        }
        _ => None,
    }
}

/// Reads the value of a fence.
pub(crate) fn parse_fence(value: &str) -> Option<Fence> {
    let (token, claim) = value.split_once(' ')?;
    Some(Fence { token: token.parse().ok()?, claim: claim.to_owned() })
}

/// Reads a number that is zero for a refusal.
pub(crate) fn positive(answer: i64) -> Option<u64> {
    u64::try_from(answer).ok().filter(|&answer| answer > 0)
}
