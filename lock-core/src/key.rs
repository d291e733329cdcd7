use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::{Effect, Error, ErrorKind, Result};

/// The name of a lock: 1 to 512 bytes of UTF-8 without control characters.
///
/// Two keys name the same lock only if they are equal byte for byte: `a`, `a/b` and `ab` are three different locks on
/// every backend. (With etcd's option `Names::Raw`, the holder of `a/b` also blocks `a`.) Cheap to clone.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LockKey(Arc<str>);

impl LockKey {
    /// The maximum length of a key, in bytes.
    pub const MAX_BYTES: usize = 512;

    /// Creates a key from `name`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] if `name` is empty, longer than [`LockKey::MAX_BYTES`] or contains a control
    /// character.
    pub fn new(name: impl AsRef<str>) -> Result<Self> {
        let name = name.as_ref();
        let problem = if name.is_empty() {
            "the key is empty; use the name of the resource, such as `orders/42`".to_owned()
        } else if name.len() > Self::MAX_BYTES {
            format!("the key has {} bytes, but the maximum is {}; hash its long part", name.len(), Self::MAX_BYTES)
        } else if let Some(at) = name.find(char::is_control) {
            format!("the key contains a control character at byte {at}; encode or remove it")
        } else {
            return Ok(Self(Arc::from(name)));
        };
        Err(Error::new(ErrorKind::InvalidInput, Effect::None, "lock-core", "key", problem))
    }

    /// Returns the key as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for LockKey {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        Self::new(name)
    }
}

impl fmt::Debug for LockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl fmt::Display for LockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl AsRef<str> for LockKey {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl Borrow<str> for LockKey {
    fn borrow(&self) -> &str {
        &self.0
    }
}
