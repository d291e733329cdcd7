//! Whether etcd has room for more locks. It keeps every write until that is compacted.

use etcd_client::{AlarmAction, AlarmType, Error as ClientError, GetOptions, ResponseHeader};

use super::super::finding::Finding;
use super::super::plain_text;
use super::member::Member;

/// A database that uses this percentage of its quota gets a note.
const NEARLY_FULL: i64 = 70;

/// This many revisions without a compaction get a note. Each acquisition and each release adds one.
const MANY_REVISIONS: i64 = 100_000;

const MEGABYTE: i64 = 1_000_000;

const COMPACT: &str = "start etcd with --auto-compaction-mode=periodic --auto-compaction-retention=1h";

pub(super) async fn alarms(member: &Member) -> Vec<Finding> {
    let mut client = member.client.clone();
    let answer = match member.ask(client.alarm(AlarmAction::Get, AlarmType::None, None)).await {
        Ok(answer) => answer,
        Err(why) => return vec![Finding::unchecked("space", why)],
    };
    let has = |kind| answer.alarms().iter().any(|alarm| alarm.alarm() == kind);
    let mut findings = vec![if has(AlarmType::Nospace) {
        let meaning = "etcd refuses new locks, because its space is used up";
        Finding::danger("space", "alarm", meaning).fix("compact and defragment it, then run `etcdctl alarm disarm`")
    } else {
        Finding::ok("space", "no alarm", "if its space is used up, etcd refuses new locks and keeps held ones")
    }];
    if has(AlarmType::Corrupt) {
        let meaning = "etcd refuses every write, because the data of a member is damaged";
        let fix = "replace the member that `etcdctl alarm list` names, then run `etcdctl alarm disarm`";
        findings.push(Finding::danger("data", "alarm", meaning).fix(fix));
    }
    findings
}

/// One member above its quota stops the writes of all, so this reports the fullest, and each that cannot be checked.
pub(super) async fn quota(members: &[Member]) -> Vec<Finding> {
    let mut sizes = Vec::new();
    let mut unchecked = Vec::new();
    for member in members {
        let size = member.status.db_size();
        match quota_of(member).await {
            Ok(quota) => sizes.push((size.saturating_mul(100) / quota, size, quota)),
            Err(why) => {
                let why = format!("{} has {} MB, but does not report its quota: {why}", member.host, size / MEGABYTE);
                let fix = "compare the size with --quota-backend-bytes, which is 2147 MB unless set";
                unchecked.push(Finding::unchecked("quota", why).fix(fix));
            }
        }
    }
    let fullest = sizes.into_iter().max().map(|(percent, size, quota)| {
        let found = format!("{percent} % used ({} of {} MB)", size / MEGABYTE, quota / MEGABYTE);
        let meaning = "etcd refuses new locks when its database has reached the quota";
        if percent < NEARLY_FULL {
            return Finding::ok("quota", found, meaning);
        }
        Finding::note("quota", found, meaning).fix("compact and defragment it, or raise --quota-backend-bytes")
    });
    fullest.into_iter().chain(unchecked).collect()
}

/// A read at the first revision fails once the store was compacted. `key` is one that the user may read.
pub(super) async fn compaction(member: &Member, key: &str) -> Finding {
    let mut client = member.client.clone();
    let was_compacted = async {
        match client.get(key, Some(GetOptions::new().with_count_only().with_serializable().with_revision(1))).await {
            Err(ClientError::GRpcStatus(status)) if status.message().contains("has been compacted") => Ok(true),
            answer => answer.map(|_| false),
        }
    };
    match member.ask(was_compacted).await {
        Ok(true) => Finding::ok("compaction", "has run", "each compaction frees the space of released locks"),
        Ok(false) => never_compacted(member.status.header().map_or(0, ResponseHeader::revision)),
        Err(why) => Finding::unchecked("compaction", why),
    }
}

fn never_compacted(revisions: i64) -> Finding {
    let found = format!("none in {revisions} revisions");
    if revisions < MANY_REVISIONS {
        return Finding::ok("compaction", found, "so few revisions need no compaction yet");
    }
    Finding::note("compaction", found, "every acquire and release takes space until the quota is used up").fix(COMPACT)
}

/// Since 3.6 the status has the quota. Before that only the metrics have it.
async fn quota_of(member: &Member) -> Result<i64, String> {
    if member.status.db_size_quota() > 0 {
        return Ok(member.status.db_size_quota());
    }
    if member.is_tls {
        return Err("before 3.6 only its metrics have it, and they are not read over TLS".to_owned());
    }
    let question = format!("GET /metrics HTTP/1.0\r\nHost: {}\r\n\r\n", member.host);
    let metrics = plain_text::ask(&member.host, &question, member.connect_limit).await?;
    let value = metrics.lines().find_map(|line| line.strip_prefix("etcd_server_quota_backend_bytes "));
    // Written like 2.147483648e+09.
    let bytes = value.and_then(|value| format!("{:.0}", value.trim().parse::<f64>().ok()?).parse().ok());
    bytes.filter(|bytes| *bytes > 0).ok_or_else(|| "its metrics do not include it".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::Level;

    #[test]
    fn many_revisions_without_a_compaction_are_reported() {
        assert_eq!(never_compacted(MANY_REVISIONS - 1).level, Level::Ok);
        assert_eq!(never_compacted(MANY_REVISIONS).fix.as_deref(), Some(COMPACT));
    }
}
