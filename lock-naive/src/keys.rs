//! The names of the locks' keys in Redis.

use lock_core::LockKey;

/// The keys of one strategy: the prefix, the strategy, a colon and the lock's name. They contain the strategy, because
/// a strategy cannot read another strategy's values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Keys<'a> {
    pub(crate) prefix: &'a str,
    pub(crate) strategy: &'a str,
}

impl Keys<'_> {
    /// The key of the lock with this name.
    pub(crate) fn wire_key(self, name: &str) -> String {
        format!("{}{}:{name}", self.prefix, self.strategy)
    }

    /// The lock that has this key. A key whose name is not valid does not belong to a lock.
    pub(crate) fn lock_at(self, wire_key: &[u8]) -> Option<LockKey> {
        let rest = str::from_utf8(wire_key).ok()?.strip_prefix(self.prefix)?.strip_prefix(self.strategy)?;
        LockKey::new(rest.strip_prefix(':')?).ok()
    }

    /// The pattern for SCAN that matches the keys of the locks whose names begin with `start`.
    pub(crate) fn pattern(self, start: &str) -> String {
        let mut pattern = String::new();
        for c in self.wire_key(start).chars() {
            if matches!(c, '*' | '?' | '[' | ']' | '\\') {
                pattern.push('\\');
            }
            pattern.push(c);
        }
        pattern + "*"
    }
}
