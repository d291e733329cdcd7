//! The keys that belong to a lock.
//!
//! `NAME/` is the queue of a lock. The key with the smallest create revision under it holds the lock. Go's
//! `concurrency.Mutex`, `etcdctl lock` and the server's Lock service use the same rule, and they count every key under
//! `NAME/`. So all our other keys are outside every queue.

use lock_core::backend::ClaimId;
use lock_core::{LockKey, Result};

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
    /// The layout that these options describe.
    pub(crate) fn new(options: EtcdOptions) -> Result<Self> {
        if options.prefix.contains(char::is_control) {
            return Err(invalid("connect", "the prefix has a control character; use printable text such as `hasp/`"));
        }
        Ok(Self { prefix: options.prefix, names: options.names })
    }

    /// Whether our locks can be distinguished from other keys.
    pub(crate) fn is_own(&self) -> bool {
        !self.prefix.is_empty()
    }

    /// The prefix of all keys in the queue of this lock.
    pub(crate) fn queue(&self, key: &LockKey, operation: &'static str) -> Result<String> {
        let reserved = |name: &str| [LEASES, UNDONE].iter().any(|ours| format!("{name}/").starts_with(ours));
        if self.names == Names::Raw && reserved(key.as_str()) {
            let message = format!("raw names that begin with `{LEASES}` or `{UNDONE}` are reserved; use another name");
            return Err(invalid(operation, message).with_key(key));
        }
        Ok(format!("{}{}/", self.prefix, self.written(key.as_str())))
    }

    /// The prefix of all keys of locks whose names begin with `prefix`.
    pub(crate) fn beginning_with(&self, prefix: &str) -> String {
        format!("{}{}", self.prefix, self.written(prefix))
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
            Names::Escaped => read(rest.split_once('/')?.0)?,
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

    fn written(&self, name: &str) -> String {
        match self.names {
            Names::Raw => name.to_owned(),
            Names::Escaped => name.replace('%', "%25").replace('/', "%2F"),
        }
    }
}

/// The key that a client uses in a queue, for one claim after another.
pub(crate) fn common_key(queue: &str, instance: &str) -> String {
    format!("{queue}{instance}")
}

/// The key of a claim that is in a queue together with another claim of the same client. The key does not contain the
/// lease, so that the claim finds it again when it comes back with another lease.
pub(crate) fn separate_key(queue: &str, instance: &str, claim: ClaimId) -> String {
    format!("{queue}{instance}-{:032x}", claim.bits())
}

/// The value of our keys in a queue: the claim and its label.
pub(crate) fn value(claim: ClaimId, label: Option<&str>) -> String {
    match label {
        Some(label) => format!("{:032x}:{label}", claim.bits()),
        None => format!("{:032x}", claim.bits()),
    }
}

/// Whether this is the value of a key of the claim.
pub(crate) fn is_of(claim: ClaimId, value: &[u8]) -> bool {
    value.get(..CLAIM).is_some_and(|id| id == self::value(claim, None).as_bytes())
}

/// The label in a value; foreign keys have none.
pub(crate) fn label(value: &[u8]) -> Option<String> {
    let label = value.get(CLAIM..)?.strip_prefix(b":")?;
    Some(String::from_utf8_lossy(label).into_owned())
}

/// The number of hex digits of a claim.
const CLAIM: usize = 32;

/// The lease at the end of a marker.
pub(crate) fn lease_of_marker(markers: &str, key: &[u8]) -> Option<i64> {
    i64::from_str_radix(std::str::from_utf8(key).ok()?.strip_prefix(markers)?, 16).ok()
}

/// Unescapes a name.
fn read(written: &str) -> Option<String> {
    let mut parts = written.split('%');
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

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    const NAMES: [&str; 16] = [
        "a",
        "a/b",
        "a/",
        "/a",
        "/",
        "//",
        "a%2Fb",
        "a%252Fb",
        "%",
        "%25",
        "%2",
        "%leases",
        "%undone/x",
        "ü/🔒",
        "a b",
        "a",
    ];

    fn layout(prefix: &str, names: Names) -> Layout {
        Layout::new(EtcdOptions::new().with_prefix(prefix).with_names(names)).unwrap()
    }

    fn queue(layout: &Layout, name: &str) -> String {
        layout.queue(&LockKey::new(name).unwrap(), "acquire").unwrap()
    }

    #[test]
    fn an_escaped_name_is_one_segment_and_can_be_read_back() {
        let layout = layout("hasp/", Names::Escaped);
        for name in NAMES {
            let queue = queue(&layout, name);
            assert_eq!(queue.matches('/').count(), 2, "{queue}");
            let key = separate_key(&queue, "1f", ClaimId::random());
            assert_eq!(layout.lock_of(key.as_bytes()).unwrap().as_str(), name);
        }
        assert_eq!(queue(&layout, "a/b"), "hasp/a%2Fb/");
        assert_eq!(queue(&layout, "a%2Fb"), "hasp/a%252Fb/");
    }

    #[test]
    fn no_two_names_share_a_queue_and_none_nests_in_another() {
        let layout = layout("", Names::Escaped);
        let names: HashSet<_> = NAMES.into_iter().collect();
        let queues: HashSet<_> = names.iter().map(|name| queue(&layout, name)).collect();
        assert_eq!(queues.len(), names.len());
        for one in &queues {
            assert!(queues.iter().all(|other| one == other || !one.starts_with(&**other)), "{one}");
        }
    }

    #[test]
    fn keys_that_are_not_locks_are_outside_every_queue() {
        let claim = ClaimId::random();
        for names in [Names::Escaped, Names::Raw] {
            for prefix in ["", "hasp/", "/team/a/"] {
                let layout = layout(prefix, names);
                for other in [layout.marker("7", 31), layout.tombstone(31, claim)] {
                    assert_eq!(layout.lock_of(other.as_bytes()), None, "{other}");
                    for name in NAMES {
                        if let Ok(queue) = layout.queue(&LockKey::new(name).unwrap(), "acquire") {
                            assert!(!other.starts_with(&queue), "{other} is in {queue}");
                        }
                    }
                }
            }
        }
    }

    #[test]
    fn raw_names_are_unchanged_and_reserved_ones_are_refused() {
        let layout = layout("", Names::Raw);
        assert_eq!(queue(&layout, "/it/one"), "/it/one/");
        assert_eq!(layout.lock_of(b"/it/one/1f-2").unwrap().as_str(), "/it/one");
        for name in ["%leases", "%leases/x", "%undone", "%undone/x/y"] {
            let error = layout.queue(&LockKey::new(name).unwrap(), "acquire").unwrap_err();
            assert_eq!(error.kind(), lock_core::ErrorKind::InvalidInput, "{error}");
        }
        assert_eq!(queue(&layout, "%leasesx"), "%leasesx/");
    }

    #[test]
    fn a_value_contains_its_claim_and_label() {
        let (claim, other) = (ClaimId::random(), ClaimId::random());
        for (given, found) in [(None, None), (Some("host 7"), Some("host 7")), (Some("a:b"), Some("a:b"))] {
            let value = value(claim, given);
            assert!(is_of(claim, value.as_bytes()) && !is_of(other, value.as_bytes()));
            assert_eq!(label(value.as_bytes()).as_deref(), found);
        }
        for foreign in [&b""[..], b"x", b"a value of some other program, and a long one"] {
            assert!(!is_of(claim, foreign) && label(foreign).is_none());
        }
    }

    #[test]
    fn a_marker_contains_its_lease() {
        let layout = layout("hasp/", Names::Escaped);
        assert_eq!(lease_of_marker(&layout.markers("7"), layout.marker("7", 31).as_bytes()), Some(31));
    }

    #[test]
    fn a_foreign_key_without_an_escaped_name_is_not_a_lock() {
        let layout = layout("hasp/", Names::Escaped);
        for key in ["hasp/a%b/1", "hasp/a%2/1", "hasp/x", "other/a/1", "hasp//1"] {
            assert_eq!(layout.lock_of(key.as_bytes()), None, "{key}");
        }
        // This key blocks `a` for every client, and no other lock.
        assert_eq!(layout.lock_of(b"hasp/a/b/1").unwrap().as_str(), "a");
    }
}
