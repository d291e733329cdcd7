//! Finds out cheaply whom a node takes for the masters.
//!
//! The reply to `CLUSTER SLOTS` grows with each resharding. But a node also names a master when it redirects a command.
//! So a *probe* reads the ttl of one key at each master. Its keys are named like test locks, which the user may access.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use redis::{Pipeline, RedisResult, Value};

use super::Cluster;
use super::slots::{Slots, master_in, masters_in};
use crate::error::{Failure, server_code};
use crate::wire::address::Address;
use crate::wire::request::{Request, typed};
use crate::wire::slot::{hashed, slot};

/// How many keys are tried for each prefix. They may miss a master that has very few slots.
const CANDIDATES: u32 = 1_000;

#[derive(Default)]
pub(super) struct Probes(Mutex<State>);

#[derive(Default)]
struct State {
    prefixes: BTreeSet<String>,
    is_refused: bool,
    /// A key of each master that may have locks. Without it, nodes are asked for all slots.
    keys: Option<Arc<HashMap<Address, String>>>,
}

impl Probes {
    /// Allows the keys that begin with `prefix`.
    pub(super) fn add(&self, prefix: &str, slots: &[Slots]) {
        if self.state().prefixes.insert(prefix.to_owned()) {
            self.choose(slots);
        }
    }

    /// Chooses the keys for these slots.
    pub(super) fn choose(&self, slots: &[Slots]) {
        let mut state = self.state();
        if !state.is_refused {
            state.keys = keys_for(&state.prefixes, slots).map(Arc::new);
        }
    }

    /// Whether `node` names the expected master for each key. Without keys this is false, and sends no request.
    pub(super) async fn are_confirmed_by(
        &self,
        cluster: &Cluster,
        node: &Address,
        limit: Duration,
    ) -> Result<bool, Failure> {
        let Some(keys) = self.state().keys.clone() else { return Ok(false) };
        let mut probe = Pipeline::with_capacity(keys.len());
        for key in keys.values() {
            probe.cmd("PTTL").arg(key);
        }
        let answers: Vec<RedisResult<Value>> =
            typed(cluster.ask_node(node, Request::Many(probe.ignore_errors()), limit).await)?;
        let named = |answer: RedisResult<Value>| {
            let Err(error) = answer.and_then(Value::extract_error) else { return Some(node.clone()) };
            match server_code(&error)? {
                "MOVED" => node.redirected(&error).map(|master| cluster.options.reachable(master)),
                // A slot belongs to its old master until its migration is complete.
                "ASK" => Some(node.clone()),
                // Further probes would only fill the server's `ACL LOG`.
                "NOPERM" => {
                    *self.state() = State { is_refused: true, ..State::default() };
                    None
                }
                _ => None,
            }
        };
        Ok(answers.into_iter().map(named).eq(keys.keys().cloned().map(Some)))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns `None` if a master that may have locks gets no key.
fn keys_for(prefixes: &BTreeSet<String>, slots: &[Slots]) -> Option<HashMap<Address, String>> {
    let masters = masters_in(slots).len();
    let mut keys = HashMap::new();
    for prefix in prefixes {
        // With a hash tag in the prefix, all its locks are at one master.
        let is_tagged = hashed(prefix) != prefix;
        let is_complete = (0..CANDIDATES).any(|number| {
            let key = format!("{prefix}{number}");
            let Some(master) = master_in(slots, slot(&key)) else { return false };
            keys.entry(master.clone()).or_insert(key);
            is_tagged || keys.len() == masters
        });
        if !is_complete {
            return None;
        }
    }
    (!keys.is_empty()).then_some(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ports(prefixes: &[&str], ranges: &[(u16, u16)]) -> Option<BTreeSet<u16>> {
        let range = |(&(first, last), port)| Slots { first, last, master: Address { host: "a".into(), port } };
        let slots: Vec<_> = ranges.iter().zip(0..).map(range).collect();
        let keys = keys_for(&prefixes.iter().map(ToString::to_string).collect(), &slots)?;
        assert!(keys.iter().all(|(master, key)| master_in(&slots, slot(key)) == Some(master)));
        Some(keys.keys().map(|master| master.port).collect())
    }

    #[test]
    fn each_master_that_may_have_locks_gets_a_key_or_none_does() {
        let thirds = [(0, 5_000), (5_001, 10_000), (10_001, 16_383)];
        assert_eq!(ports(&["hasp:"], &thirds), Some([0, 1, 2].into()));
        assert_eq!(ports(&["{foo}:"], &thirds), Some([2].into()));
        assert_eq!(ports(&["{foo}:", "{b}:"], &thirds), Some([0, 2].into()));
        assert_eq!(ports(&["{foo}:", "~"], &thirds), Some([0, 1, 2].into()));
        assert_eq!(ports(&["hasp:"], &[(0, 0), (1, 16_383)]), None);
        assert_eq!(ports(&[], &thirds), None);
    }
}
