//! Writes the state of locks for people and for programs.

use comfy_table::{ContentArrangement, Table, presets};
use lock_core::backend::Inspection;
use lock_core::{FencingToken, LockKey, Sighting};
use serde::Serialize;

use crate::duration;
use crate::holder::{label_of, printable};

/// A lock and its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LockState {
    pub(super) key: LockKey,
    pub(super) found: Inspection,
    /// Set if the waiters in `found` may include those of another database.
    pub(super) waiters_at_least: Option<u64>,
}

impl From<Sighting> for LockState {
    fn from(seen: Sighting) -> Self {
        Self { key: seen.key, found: seen.state, waiters_at_least: None }
    }
}

#[derive(Serialize)]
struct Json<'a> {
    key: &'a str,
    held: bool,
    holder: Option<&'a str>,
    label: Option<&'a str>,
    fencing_token: Option<u64>,
    remaining_ms: Option<u64>,
    waiters: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    blocked_by: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    holders: Option<u64>,
    /// Many readers of JSON round a number above 2^53.
    #[serde(skip_serializing_if = "Option::is_none")]
    fencing_token_text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    waiters_at_least: Option<u64>,
}

impl LockState {
    /// Writes one object on each line.
    pub(super) fn json(locks: &[Self]) -> String {
        let lines = locks.iter().map(|Self { key, found, waiters_at_least }| {
            let json = Json {
                key: key.as_str(),
                held: found.held,
                holder: found.holder.as_deref(),
                label: found.label.as_deref(),
                fencing_token: found.fencing_token.map(FencingToken::value),
                remaining_ms: found.remaining.and_then(|remaining| u64::try_from(remaining.as_millis()).ok()),
                waiters: found.waiters,
                blocked_by: found.blocked_by.as_deref(),
                holders: found.holders,
                fencing_token_text: found.fencing_token.map(|token| token.to_string()),
                waiters_at_least: *waiters_at_least,
            };
            serde_json::to_string(&json).expect("text and numbers can always be written") + "\n"
        });
        lines.collect()
    }

    /// The number of waiters, or their range.
    pub(super) fn waiters(&self) -> Option<String> {
        let most = self.found.waiters?;
        Some(self.waiters_at_least.map_or_else(|| most.to_string(), |least| format!("{least}-{most}")))
    }

    pub(super) fn table(locks: &[Self]) -> String {
        if locks.is_empty() {
            return "no lock is held\n".to_owned();
        }
        let mut table = Table::new();
        table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Dynamic);
        table.set_header(["KEY", "STATE", "TOKEN", "LEASE", "WAITERS", "HOLDER", "ID"]);
        for lock @ Self { key, found, .. } in locks {
            let known = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
            table.add_row([
                key.to_string(),
                if found.held { "held" } else { "free" }.to_owned(),
                known(found.fencing_token.map(|token| token.to_string())),
                known(found.remaining.map(|remaining| duration::rounded(remaining).to_string())),
                known(lock.waiters()),
                known(label_of(found)),
                known(found.holder.as_deref().map(printable)),
            ]);
        }
        let blocked = locks.iter().filter_map(|Self { key, found, .. }| {
            let blocker = printable(found.blocked_by.as_deref()?);
            Some(format!("`{key}` is held beyond its lease by {blocker}; `hasp unlock --force` ends that"))
        });
        table.lines().chain(blocked).map(|line| line.trim().to_owned() + "\n").collect()
    }
}
