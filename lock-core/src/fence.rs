use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::{Effect, Error, ErrorKind, Result};

/// A number that grows with every grant of a key, so that a resource can reject writes of an earlier holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FencingToken(u64);

impl FencingToken {
    /// Creates a token with this value.
    #[must_use]
    pub const fn new(value: u64) -> Self {
        Self(value)
    }

    /// Returns the value, to send it with a write. The tokens of all of Hasp's backends fit into a signed 64-bit
    /// integer, such as the `BIGINT` of a database.
    #[must_use]
    pub const fn value(self) -> u64 {
        self.0
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// The resource's side of fencing, for a resource in this process: it remembers the greatest token that it has seen and
/// rejects smaller ones.
///
/// An equal token is admitted, because one holder may write more than once. Use one fence per key. A `Fence` lives only
/// as long as its process. A resource that outlives the process must store the token with the data, and must check and
/// write in one step:
///
/// ```sql
/// UPDATE orders SET state = :state, fence = :token WHERE id = :id AND fence <= :token
/// ```
///
/// If no row changes, a newer holder has already written, or the row does not exist.
///
/// A resource rejects an earlier holder only after it has seen a greater token. So if a write depends on a read,
/// present the token before the read too.
///
/// # Examples
///
/// ```
/// use lock_core::{Fence, FencingToken};
///
/// let fence = Fence::new();
/// fence.admit(FencingToken::new(7))?;
/// fence.admit(FencingToken::new(7))?;
/// assert!(fence.admit(FencingToken::new(6)).is_err());
/// # Ok::<(), lock_core::Error>(())
/// ```
#[derive(Debug, Default)]
pub struct Fence {
    greatest: AtomicU64,
}

impl Fence {
    /// Creates a fence that has not seen a token.
    #[must_use]
    pub const fn new() -> Self {
        Self { greatest: AtomicU64::new(0) }
    }

    /// Admits `token` unless the fence has seen a greater one.
    ///
    /// The check and the write are two steps: keep the resource locked (with its mutex) during both.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] if the fence has admitted a greater token, which belongs to a newer holder.
    pub fn admit(&self, token: FencingToken) -> Result<()> {
        compare(token, self.greatest.fetch_max(token.0, Ordering::AcqRel), "admit")
    }

    /// Like [`admit`](Fence::admit), but does not remember `token`. Use it for the holder of a [shared
    /// lock](crate::Lock::shared), because `admit` would shut out other readers that have smaller tokens.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`] if the fence has admitted a greater token, which belongs to a later writer.
    pub fn check(&self, token: FencingToken) -> Result<()> {
        compare(token, self.greatest.load(Ordering::Acquire), "check")
    }
}

fn compare(token: FencingToken, greatest: u64, operation: &'static str) -> Result<()> {
    if greatest <= token.0 {
        return Ok(());
    }
    let message = format!(
        "token {token} is older than {greatest}, which a newer holder has used; the lock is lost, so stop the work"
    );
    Err(Error::new(ErrorKind::Lost, Effect::None, "fence", operation, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_and_greater_tokens_pass_and_smaller_ones_do_not() {
        let fence = Fence::new();
        for (token, admitted) in [(1, true), (1, true), (5, true), (4, false), (1, false), (5, true), (6, true)] {
            let answer = fence.admit(FencingToken::new(token));
            assert_eq!(answer.is_ok(), admitted, "{token}");
            if let Err(error) = answer {
                assert_eq!(error.kind(), ErrorKind::Lost);
            }
        }
    }

    #[test]
    fn a_check_refuses_a_token_from_before_the_last_writer_and_does_not_raise_the_fence() {
        let fence = Fence::new();
        fence.admit(FencingToken::new(5)).unwrap();
        for token in [9, 6, 5] {
            fence.check(FencingToken::new(token)).unwrap();
        }
        assert_eq!(fence.check(FencingToken::new(4)).unwrap_err().kind(), ErrorKind::Lost);
    }
}
