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
    /// The last token, and the claim that minted it.
    pub(crate) fence: Option<(u64, String)>,
}

impl NodeView {
    pub(crate) fn new(bytes: &[u8], remaining: u64, fence: Option<(u64, String)>) -> Self {
        let value = String::from_utf8_lossy(bytes).into_owned();
        Self {
            value,
            bytes: bytes.to_vec(),
            remaining: (remaining > 0).then(|| Duration::from_millis(remaining)),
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
    match (numbers, held) {
        (&[0, remaining, waiters], Some(held)) => {
            Some(Err(Refusal { holder: NodeView::new(held, remaining, None), waiters }))
        }
        ([1], None) => Some(Ok(Reading::default())),
        (&[1, last, seconds, micros], None) => {
            let time = seconds.checked_mul(1_000_000)?.checked_add(micros)?;
            Some(Ok(Reading { last, time }))
        }
        _ => None,
    }
}

/// Reads the value of a fence: the last token, and the claim that minted it.
pub(crate) fn parse_fence(value: &str) -> Option<(u64, String)> {
    let (token, claim) = value.split_once(' ')?;
    Some((token.parse().ok()?, claim.to_owned()))
}

/// Reads a number that is zero for a refusal.
pub(crate) fn positive(answer: i64) -> Option<u64> {
    u64::try_from(answer).ok().filter(|&answer| answer > 0)
}
