//! The keys and the value of a lock on a node.

use std::sync::OnceLock;

use lock_core::backend::Claim;
use lock_core::{Effect, Error, ErrorKind, LockKey, Result};
use lock_redis::key_beside;

/// The namespace of the fences. No lock's key may begin with it.
const FENCE: &str = "hasp-redlock-fence";

/// The namespace of the channels.
const RELEASED: &str = "hasp-redlock-released";

/// The keys and the channel of one lock.
#[derive(Clone, Debug)]
pub(crate) struct Names {
    pub(crate) lock: String,
    pub(crate) fence: Option<String>,
    /// Made when it is first needed, because most acquisitions do not need it.
    channel: OnceLock<String>,
}

impl Names {
    pub(crate) fn new(
        prefix: &str,
        name: &LockKey,
        fenced: bool,
        backend: &str,
        operation: &'static str,
    ) -> Result<Self> {
        let lock = format!("{prefix}{name}");
        if lock.strip_prefix(FENCE).is_some_and(|rest| rest.starts_with(':')) {
            let message = format!("keys that begin with `{FENCE}:` are reserved; use another name or prefix");
            return Err(Error::new(ErrorKind::InvalidInput, Effect::None, backend, operation, message).with_key(name));
        }
        let fence = fenced.then(|| key_beside(FENCE, &lock));
        Ok(Self { lock, fence, channel: OnceLock::new() })
    }

    /// The channel on which each node announces releases.
    pub(crate) fn channel(&self) -> &str {
        self.channel.get_or_init(|| channel_of(&self.lock))
    }

    /// The KEYS of a script that also uses the fence, if there is one.
    pub(crate) fn all(&self) -> Vec<&str> {
        std::iter::once(&*self.lock).chain(self.fence.as_deref()).collect()
    }
}

/// The channel of the lock with this key.
pub(crate) fn channel_of(key: &str) -> String {
    key_beside(RELEASED, key)
}

/// How a claim is written on the nodes: the keys and the parts of the value.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) names: Names,
    /// The claim's id in 32 hex digits.
    pub(crate) claim: String,
    /// A colon and the label, or an empty string.
    pub(crate) label: String,
}

impl Entry {
    pub(crate) fn new(names: Names, claim: &Claim) -> Self {
        let label = claim.label.as_ref().map_or_default(|label| format!(":{label}"));
        Self { names, claim: format!("{:032x}", claim.id.bits()), label }
    }

    /// The value of a vote for this claim in `round`.
    pub(crate) fn value(&self, round: &str) -> String {
        [&*self.claim, ":", round, &self.label].concat()
    }

    /// The number of the round in a lock's value, if the value is a vote for this claim.
    pub(crate) fn round_in(&self, value: &str) -> Option<u64> {
        value.strip_prefix(&self.claim)?.strip_prefix(':')?.split(':').next()?.parse().ok()
    }
}

/// The parts of the value of a held lock.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Parts<'a> {
    pub(crate) claim: &'a str,
    /// The number of the round that took the lock, in digits.
    pub(crate) round: &'a str,
    pub(crate) label: Option<&'a str>,
}

/// Parses the value of a held lock. Returns `None` if another library wrote it.
pub(crate) fn parse(value: &str) -> Option<Parts<'_>> {
    const CLAIM_DIGITS: usize = 32;

    let (claim, rest) = value.split_once(':')?;
    let (round, label) = rest.split_once(':').map_or((rest, None), |(round, label)| (round, Some(label)));
    let is_hex = claim.len() == CLAIM_DIGITS && claim.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_number = !round.is_empty() && round.bytes().all(|byte| byte.is_ascii_digit());
    (is_hex && is_number).then_some(Parts { claim, round, label })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_contains_claim_and_label() {
        let claim = "0123456789abcdef0123456789abcdef";
        assert_eq!(parse(&format!("{claim}:7")), Some(Parts { claim, round: "7", label: None }));
        assert_eq!(parse(&format!("{claim}:7:host:1")), Some(Parts { claim, round: "7", label: Some("host:1") }));
    }

    #[test]
    fn the_names_of_fences_are_reserved() {
        let key = LockKey::new("a").unwrap();
        let error = Names::new("hasp-redlock-fence:", &key, false, "redlock", "acquire").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
        let names = Names::new("hasp:", &key, true, "redlock", "acquire").unwrap();
        assert_eq!(names.all(), ["hasp:a", "hasp-redlock-fence:{hasp:a}"]);
    }
}
