//! The keys that belong to a lock.
//!
//! `NAME/` is the queue of a lock. The key with the smallest create revision under it holds the lock. Go's
//! `concurrency.Mutex`, `etcdctl lock` and the server's Lock service use the same rule, and they count every key under
//! `NAME/`. So all our other keys are outside every queue.
//!
//! The keys of readers and permits begin with `NAME/~<size>.`, where the size of a reader is 0.

use std::borrow::Cow;

use lock_core::backend::ClaimId;
use lock_core::{LockKey, Mode, Result};

use crate::error::invalid;
use crate::{EtcdOptions, Names};

/// The segments under the prefix that are not locks. In an escaped name, `%` is always followed by two hex digits.
const LEASES: &str = "%leases/";
const UNDONE: &str = "%undone/";

/// Builds and parses the names of keys.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    prefix: String,
    names: Names,
}

impl Layout {
    pub(crate) fn new(options: EtcdOptions) -> Result<Self> {
        if options.prefix.contains(char::is_control) {
            return Err(invalid("connect", "the prefix has a control character; use printable text such as `hasp/`"));
        }
        Ok(Self { prefix: options.prefix, names: options.names })
    }

    /// Whether our locks can be distinguished from other keys.
    pub(crate) fn has_prefix(&self) -> bool {
        !self.prefix.is_empty()
    }

    /// The prefix of all keys in the queue of this lock.
    pub(crate) fn queue(&self, key: &LockKey, operation: &'static str) -> Result<String> {
        let reserved = |name: &str| [LEASES, UNDONE].iter().any(|ours| format!("{name}/").starts_with(ours));
        if self.names == Names::Raw && reserved(key.as_str()) {
            let message = format!("raw names that begin with `{LEASES}` or `{UNDONE}` are reserved; use another name");
            return Err(invalid(operation, message).with_key(key));
        }
        Ok(format!("{}{}/", self.prefix, self.escape(key.as_str())))
    }

    /// The prefix of all keys of locks whose names begin with `prefix`.
    pub(crate) fn beginning_with(&self, prefix: &str) -> String {
        format!("{}{}", self.prefix, self.escape(prefix))
    }

    /// The lock whose queue contains `key`, or none if the key does not belong to a lock.
    pub(crate) fn lock_of(&self, key: &[u8]) -> Option<LockKey> {
        let rest = std::str::from_utf8(key).ok()?.strip_prefix(&*self.prefix)?;
        if rest.starts_with(LEASES) || rest.starts_with(UNDONE) {
            return None;
        }
        let name = match self.names {
            Names::Raw => rest.rsplit_once('/')?.0.to_owned(),
            // A foreign key may have any text after the name and is still in this queue.
            Names::Escaped => unescape(rest.split_once('/')?.0)?,
        };
        LockKey::new(name).ok()
    }

    /// The key whose deletion shows a client that a lease has ended.
    pub(crate) fn marker(&self, instance: &str, lease: i64) -> String {
        format!("{}{lease:x}", self.markers(instance))
    }

    /// The prefix of all markers of one client.
    pub(crate) fn markers(&self, instance: &str) -> String {
        format!("{}{LEASES}{instance}/", self.prefix)
    }

    /// The key that prevents late requests of a claim from entering a queue under this lease.
    pub(crate) fn tombstone(&self, lease: i64, claim: ClaimId) -> String {
        format!("{}{UNDONE}{lease:x}-{:032x}", self.prefix, claim.bits())
    }

    fn escape(&self, name: &str) -> String {
        match self.names {
            Names::Raw => name.to_owned(),
            Names::Escaped => name.replace('%', "%25").replace('/', "%2F"),
        }
    }
}

/// The keys from `start` up to, but not including, `end`.
#[derive(Clone, Debug)]
pub(crate) struct Range {
    pub(crate) start: Vec<u8>,
    pub(crate) end: Vec<u8>,
}

/// Divides the keys of a queue by their modes.
#[derive(Debug)]
pub(crate) struct Ranges {
    /// The readers and permits: the names that begin with `~` and a digit.
    pub(crate) holds: Range,
    /// All names below and above those, because a foreign client may use any name.
    pub(crate) writers: [Range; 2],
}

impl Ranges {
    pub(crate) fn of(queue: &str) -> Self {
        // `:` follows `9`.
        let holds = Range { start: format!("{queue}~0").into_bytes(), end: format!("{queue}~:").into_bytes() };
        let below = Range { start: queue.into(), end: holds.start.clone() };
        let above = Range { start: holds.end.clone(), end: end_of(queue) };
        Self { holds, writers: [below, above] }
    }
}

/// The smallest key that is greater than all keys that begin with `beginning`, which must not be empty.
pub(crate) fn end_of(beginning: &str) -> Vec<u8> {
    let mut end = beginning.as_bytes().to_vec();
    // This cannot overflow, because UTF-8 has no byte of 255.
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end
}

/// The *stem*: the beginning of the keys that have this mode in a queue.
pub(crate) fn stem(queue: &str, mode: Mode) -> Cow<'_, str> {
    mode.stored_size().map_or(Cow::Borrowed(queue), |size| Cow::Owned(format!("{queue}~{size}.")))
}

/// The mode of a key with this name in its queue. It agrees with [`Ranges`] on which keys are writers.
pub(crate) fn mode(name: &[u8]) -> Mode {
    let digits = name.strip_prefix(b"~").unwrap_or_default().iter().take_while(|byte| byte.is_ascii_digit());
    let digits = digits.map(|digit| u16::from(digit - b'0'));
    // A writer's name has no such digits, and so no size.
    let size = digits.reduce(|size, digit| size.saturating_mul(10).saturating_add(digit));
    Mode::from_stored_size(size)
}

/// The key that a client uses in a queue, for one claim after another.
pub(crate) fn common_key(stem: &str, instance: &str) -> String {
    format!("{stem}{instance}")
}

/// A further key that a client uses for one reader or permit after another.
pub(crate) fn numbered_key(stem: &str, instance: &str, number: u16) -> String {
    format!("{stem}{instance}-{number:x}")
}

/// The key of a claim that is in a queue together with another claim of the same client. The key does not contain the
/// lease, so that the claim finds it again when it comes back with another lease.
pub(crate) fn separate_key(stem: &str, instance: &str, claim: ClaimId) -> String {
    format!("{stem}{instance}-{:032x}", claim.bits())
}

/// The value of our keys in a queue: the claim and its label.
pub(crate) fn value(claim: ClaimId, label: Option<&str>) -> String {
    match label {
        Some(label) => format!("{:032x}:{label}", claim.bits()),
        None => format!("{:032x}", claim.bits()),
    }
}

/// Whether this is the value of a key of the claim.
pub(crate) fn belongs_to(claim: ClaimId, value: &[u8]) -> bool {
    value.get(..CLAIM_DIGITS).is_some_and(|id| id == self::value(claim, None).as_bytes())
}

/// The label in a value; foreign keys have none.
pub(crate) fn label(value: &[u8]) -> Option<String> {
    let label = value.get(CLAIM_DIGITS..)?.strip_prefix(b":")?;
    Some(String::from_utf8_lossy(label).into_owned())
}

/// The number of hex digits of a claim.
const CLAIM_DIGITS: usize = 32;

/// The lease at the end of a marker.
pub(crate) fn lease_of_marker(markers: &str, key: &[u8]) -> Option<i64> {
    i64::from_str_radix(std::str::from_utf8(key).ok()?.strip_prefix(markers)?, 16).ok()
}

fn unescape(escaped: &str) -> Option<String> {
    let mut parts = escaped.split('%');
    let mut name = parts.next()?.to_owned();
    for part in parts {
        name.push(match part.get(..2)? {
            "25" => '%',
            "2F" => '/',
            _ => return None,
        });
        name.push_str(&part[2..]);
    }
    Some(name)
}
