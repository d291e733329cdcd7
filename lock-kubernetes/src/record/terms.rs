//! The annotation in which a holder states its lease: `hasp/lease.<version>: <claim id> <ttl> [released]`.
//!
//! A manifest may overwrite the ttl in the Lease's spec, but does not know this annotation. The annotation's name
//! contains the resource version before the write, so each write adds a new field. That matters before Kubernetes 1.25,
//! where the server records the time of a write only if it adds or removes a field.
//!
//! On every server, the name is also how a waiter of 0.1.3 notices a renewal. If a name returned, that waiter could
//! take a held lock. Without such a name, it would trust the ttl in the spec.

use std::collections::BTreeMap;
use std::time::Duration;

pub(super) const PREFIX: &str = "hasp/lease.";
const RELEASED: &str = "released";

/// The length of a claim id, in hexadecimal digits.
pub(super) const CLAIM_DIGITS: usize = 32;

/// What a holder has asked for in one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Terms {
    pub(crate) ttl: Duration,
    /// Whether the write was a delayed release, after which nobody works under the lock.
    pub(crate) is_released: bool,
}

/// Terms as a Lease stores them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct StoredTerms {
    pub(super) terms: Terms,
    /// The version in the annotation's name, which grows with each write.
    pub(super) version: u64,
}

impl Terms {
    /// The terms of a holder that still works under the lock.
    pub(crate) const fn held(ttl: Duration) -> Self {
        Self { ttl, is_released: false }
    }

    /// Finds the last terms of this holder. There may be several annotations: other programs keep those of earlier
    /// holders, and applying a saved copy of the Lease brings old ones back.
    pub(super) fn read(annotations: &BTreeMap<String, String>, holder: &str) -> Option<StoredTerms> {
        let all = annotations.iter().filter_map(|(name, text)| {
            let version = name.strip_prefix(PREFIX)?.parse::<u64>().ok()?;
            let mut words = text.split(' ');
            words.next().filter(|claim| claim.len() == CLAIM_DIGITS && holder.ends_with(claim))?;
            let ttl = Duration::from_secs(words.next()?.parse::<u32>().ok()?.into());
            Some(StoredTerms { terms: Self { ttl, is_released: words.next() == Some(RELEASED) }, version })
        });
        all.max_by_key(|stored| stored.version)
    }

    /// Replaces all earlier terms.
    pub(crate) fn write(self, annotations: &mut BTreeMap<String, String>, claim: &str, version: &str) {
        Self::remove(annotations);
        let text = format!("{claim} {}", self.ttl.as_secs());
        let text = if self.is_released { format!("{text} {RELEASED}") } else { text };
        annotations.insert(format!("{PREFIX}{version}"), text);
    }

    pub(crate) fn remove(annotations: &mut BTreeMap<String, String>) {
        annotations.retain(|name, _| !name.starts_with(PREFIX));
    }
}
