//! What a failover of PostgreSQL, or the failure of a replica, does to the locks.

use std::time::Duration;

use lock_any::store::postgres::Postgres;
use lock_postgres::cli::Row;
use sqlx::Error;

use crate::doctor::failover::Failover;
use crate::doctor::finding::Finding;

const CHECK: &str = "replication";
const SILENT_REPLICA: &str = "silent replica";

/// Patroni's default `ttl` of 30 s and `loop_wait` of 10 s, and the promotion.
const PATRONI: Duration = Duration::from_secs(45);
/// When a spare replica becomes synchronous, commits wait for its next status report. This is the default interval.
const STATUS_INTERVAL: Duration = Duration::from_secs(10);

pub(super) fn check(settings: &Row, store: &Postgres) -> Result<Vec<Finding>, Error> {
    let replicas: i64 = settings.try_get("replicas")?;
    let found = match replicas {
        0 => "none".to_owned(),
        1 => "1 replica".to_owned(),
        _ => format!("{replicas} replicas"),
    };
    let listed: String = settings.try_get("standby_names")?;
    let connected: String = settings.try_get("replica_names")?;
    let request_limit = store.options.request_limit;
    let mut findings = if let Some(standbys) = Standbys::parse(&listed, &connected) {
        let sender_timeout = Duration::from_millis(settings.try_get::<i64, _>("sender_timeout")?.unsigned_abs());
        let others = Standbys::parse(&listed, &settings.try_get::<String, _>("other_names")?);
        let lists_others = others.is_some_and(|others| others.connected > 0);
        vec![synchronous(&found, lists_others), standbys.finding(sender_timeout, request_limit)]
    } else if replicas > 0 {
        let meaning = "the server does not wait for its replicas, so a failover may lose the last locks";
        let finding = Finding::note(CHECK, found, meaning).unless("a failover loses it");
        vec![finding.fix("if two holders do damage, set synchronous_standby_names")]
    } else if store.has_several_hosts() || settings.try_get("has_slots")? {
        let sign = if store.has_several_hosts() { "the URL has several hosts" } else { "there is a replication slot" };
        let meaning = format!("{sign}, but no replica is connected, so a failover loses every new lock");
        let finding = Finding::note(CHECK, found, meaning).unless("a failover loses it");
        vec![finding.fix("do not promote a replica before it has caught up")]
    } else {
        return Ok(vec![Finding::ok(CHECK, found, "no replica is connected now, and none has a slot")]);
    };
    findings.push(Failover::new(PATRONI, request_limit).unreported("your failover tool decides", "Patroni's defaults"));
    Ok(findings)
}

/// Never "ok", because the server does not know what a failover tool will do. `lists_others` is whether
/// `synchronous_standby_names` also matches a stream that cannot be promoted.
fn synchronous(replicas: &str, lists_others: bool) -> Finding {
    let (meaning, fix) = match lists_others {
        true => (
            "a logical consumer or a backup may confirm a grant that no replica has",
            "list only replicas in synchronous_standby_names, by their names",
        ),
        false => (
            "each grant now waits for a replica, but a failover tool may turn that off, or promote another one",
            "promote only a synchronous replica, and with Patroni set synchronous_mode_strict",
        ),
    };
    let finding = Finding::note(CHECK, format!("{replicas}, synchronous"), meaning);
    finding.unless("a failover promotes a replica that lacks it").fix(fix)
}

/// The replicas for which a commit waits.
#[derive(Debug)]
struct Standbys {
    /// Whether any of them may confirm a commit, and not only the first ones.
    is_quorum: bool,
    needed: usize,
    connected: usize,
}

impl Standbys {
    /// `listed` is `synchronous_standby_names`, and `connected` has the name of a replica on each line. Names are
    /// compared because an ordinary user does not see `sync_state`.
    fn parse(listed: &str, connected: &str) -> Option<Self> {
        if listed.trim().is_empty() {
            return None;
        }
        let listed = listed.to_ascii_lowercase();
        let connected = connected.to_ascii_lowercase();
        let with_rule = listed.trim().strip_suffix(')').and_then(|listed| listed.split_once('('));
        let (rule, names) = with_rule.unwrap_or(("", &listed));
        let names: Vec<_> = names.split(',').map(|name| name.trim().trim_matches('"')).collect();
        Some(Self {
            is_quorum: rule.starts_with("any"),
            needed: rule.split_whitespace().find_map(|word| word.parse().ok()).unwrap_or(1),
            connected: connected.lines().filter(|name| names.contains(name) || names.contains(&"*")).count(),
        })
    }

    fn finding(&self, sender_timeout: Duration, request_limit: Duration) -> Finding {
        let found = format!("{} needed, {} connected", self.needed, self.connected);
        let has_spare = self.connected > self.needed;
        if has_spare && self.is_quorum {
            return Finding::ok(SILENT_REPLICA, found, "any of them that has caught up can confirm a lock");
        }
        if has_spare && !sender_timeout.is_zero() {
            let found = format!("wal_sender_timeout {}", sender_timeout.as_millis());
            let failover = Failover::new(sender_timeout + STATUS_INTERVAL, request_limit);
            return Finding { check: SILENT_REPLICA, ..failover.finding(found) };
        }
        let meaning =
            "while a needed replica is silent, no lock is granted or renewed, unless a failover tool replaces it";
        Finding::note(SILENT_REPLICA, found, meaning).fix("connect a spare one, and list them as in 'ANY 1 (a, b)'")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ttl_helps_only_if_the_server_turns_to_another_replica() {
        for (listed, timeout, found, advice) in [
            ("a", 60, "1 needed, 1 connected", "connect a spare"),
            ("ANY 1 (a, gone)", 60, "1 needed, 1 connected", "connect a spare"),
            ("2(*)", 60, "2 needed, 2 connected", "connect a spare"),
            ("a, \"b-1\"", 0, "1 needed, 2 connected", "connect a spare"),
            ("FIRST 1 (A, \"b-1\")", 60, "wal_sender_timeout 60000", "use --ttl 130s"),
            ("Any 1 (*)", 60, "1 needed, 2 connected", "none"),
        ] {
            let finding = Standbys::parse(listed, "a\nB-1")
                .unwrap()
                .finding(Duration::from_secs(timeout), Duration::from_secs(1));
            assert_eq!(finding.found, found, "{listed}");
            assert!(finding.fix.as_deref().unwrap_or("none").starts_with(advice), "{finding:?}");
        }
    }
}
