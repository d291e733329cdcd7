//! One Redis server.

use std::collections::HashMap;
use std::fmt::Display;
use std::time::Duration;

use lock_any::store::redis::Access;
use lock_redis::redis::aio::MultiplexedConnection;
use lock_redis::redis::{Client, RedisResult, cmd};

use super::fences::{self, Fences};
use super::reason;
use crate::doctor::clock::{self, unix_ms};
use crate::doctor::finding::Finding;

/// How long a server may take for each answer, unless the request timeout is longer.
const MIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The oldest version that can keep locks.
const MIN_VERSION: (u32, u32) = (6, 0);
/// The oldest version that can keep readers and permits.
const SHARING_VERSION: (u32, u32) = (6, 2);
/// The servers that `lock-redis` refuses: the field with their own version, and their name.
const UNSUPPORTED: [(&str, &str); 2] = [("garnet_version", "Garnet"), ("kvrocks_version", "Kvrocks")];

/// The checks that each server gets.
const CHECKS: [&str; 7] = ["version", "eviction", "persistence", "saving", "replication", "clock", fences::CHECK];

/// A value, or why it is unknown.
pub(super) type Known<T> = Result<T, String>;

/// The place of a server in its store. The same property can be harmless in one place and dangerous in another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Alone,
    InCluster,
    UnderSentinel,
    InRedlock,
}

/// What a server has answered.
#[derive(Debug)]
pub(super) struct Server {
    info: Info,
    /// This setting and the next two are unknown if the user may not run CONFIG, as on most hosted servers.
    appendfsync: Known<String>,
    no_fsync_on_rewrite: Known<String>,
    save: Known<String>,
    /// How far its clock is ahead of ours, in milliseconds.
    pub(super) clock_ahead: Known<i64>,
    fences: Known<Fences>,
    /// Whether the URL has `accept=evictions`.
    accepts_evictions: bool,
}

impl Server {
    pub(super) async fn ask(client: &Client, access: &Access) -> RedisResult<Self> {
        let mut connection = connect(client, access).await?;
        let asked = unix_ms();
        let time = known("TIME", cmd("TIME").query_async::<(i64, i64)>(&mut connection).await);
        let answered = unix_ms();
        let info = Info { text: known("INFO", cmd("INFO").query_async(&mut connection).await) };
        let fences = match info.keys(client.get_connection_info().redis_settings().db()) {
            Ok(keys) => known("SCAN or PTTL", Fences::estimate(&mut connection, keys).await),
            Err(why) => Err(why),
        };
        Ok(Self {
            info,
            appendfsync: setting(&mut connection, "appendfsync").await,
            no_fsync_on_rewrite: setting(&mut connection, "no-appendfsync-on-rewrite").await,
            save: setting(&mut connection, "save").await,
            clock_ahead: time.map(|(seconds, micros)| seconds * 1_000 + micros / 1_000 - (asked + answered) / 2),
            fences,
            accepts_evictions: access.accepted.contains(&lock_redis::Risk::Evictions),
        })
    }

    /// The findings of servers that could not be found.
    pub(super) fn unknown(why: &str) -> [Finding; CHECKS.len()] {
        CHECKS.map(|check| unchecked(check, why))
    }

    pub(super) fn findings(&self, place: Place) -> Vec<Finding> {
        let without_info = self.info.text.as_ref().err();
        let without_info =
            without_info.map(|why| unchecked("settings", why).fix("use a user with +info, or ask its operator"));
        let memory = ["maxmemory", "total_system_memory"].into_iter();
        let memory = memory.filter_map(|name| self.info.field(&[name]).ok()?.parse().ok()).find(|bytes| *bytes > 0);
        // A check that has nothing to report gives `Ok(None)`.
        let checks = [
            ("version", self.version().map(Some)),
            ("topology", self.role(place)),
            ("eviction", self.eviction().map(Some)),
            ("persistence", self.persistence(place).map(Some)),
            ("saving", self.failed_save()),
            ("replication", self.replication(place).map(Some)),
            ("clock", self.clock_ahead.clone().map(clock::check).map(Some)),
            (fences::CHECK, self.fences.as_ref().map(|fences| Some(fences.finding(memory))).map_err(Clone::clone)),
        ];
        let found =
            checks.into_iter().filter_map(|(check, found)| found.unwrap_or_else(|why| Some(unchecked(check, why))));
        without_info.into_iter().chain(found).collect()
    }

    fn version(&self) -> Known<Finding> {
        for (field, name) in UNSUPPORTED {
            if let Ok(version) = self.info.field(&[field]) {
                let finding =
                    Finding::danger("version", format!("{name} {version}"), format!("{name} is not supported"));
                return Ok(finding.fix("use Redis or Valkey"));
            }
        }
        let (name, version) = match self.info.field(&["valkey_version"]) {
            Ok(version) => ("Valkey", version),
            Err(_) => ("Redis", self.info.field(&["redis_version"])?),
        };
        let mut numbers = version.split(['.', '-']).map(str::parse);
        let (Some(Ok(major)), Some(Ok(minor))) = (numbers.next(), numbers.next()) else {
            return Err(format!("cannot read the version `{version}`; check that the server is 6.0 or newer"));
        };
        let found = format!("{name} {version}");
        let meaning = "locks need 6.0 or newer";
        Ok(if (major, minor) < MIN_VERSION {
            Finding::danger("version", found, meaning).fix("upgrade the server")
        } else if (major, minor) < SHARING_VERSION {
            let meaning = "exclusive locks work, but --shared and --permits need 6.2 or newer";
            Finding::note("version", found, meaning).fix("upgrade the server if you need them")
        } else {
            Finding::ok("version", found, meaning)
        })
    }

    /// Whether this is the kind of server that the URL promises.
    fn role(&self, place: Place) -> Known<Option<Finding>> {
        let mode = self.info.one_of(&["redis_mode", "server_mode"], &["standalone", "cluster", "sentinel"]);
        if mode == Ok("sentinel") {
            let finding = Finding::danger("topology", "sentinel", "this server is a sentinel, and keeps no locks");
            return Ok(Some(finding.fix("use redis-sentinel://HOST,HOST/MASTER")));
        }
        if mode == Ok("cluster") && place != Place::InCluster {
            let meaning = "this server is a node of a cluster, and keeps only a part of the locks";
            return Ok(Some(Finding::danger("topology", "cluster", meaning).fix("use redis-cluster://HOST,HOST")));
        }
        if !matches!(self.info.field(&["role"])?, "master" | "primary") {
            let meaning = "this server is a replica, so it is refused for locks";
            let fix = "name its master, or use redis-sentinel://HOST,HOST/MASTER";
            return Ok(Some(Finding::danger("topology", "replica", meaning).fix(fix)));
        }
        let meaning = "while it is down, no lock can be acquired or renewed";
        mode.map(|_| (place == Place::Alone).then(|| Finding::ok("topology", "one server", meaning)))
    }

    fn eviction(&self) -> Known<Finding> {
        let policy = self.info.field(&["maxmemory_policy"])?;
        let found = |message: &str| format!("{policy}, {message}");
        let has_limit = policy != "noeviction" && self.info.field(&["maxmemory"])? != "0";
        Ok(match (policy, has_limit) {
            ("noeviction", _) => {
                Finding::ok("eviction", policy, "a full server refuses new locks, and keeps held ones")
            }
            (_, false) => {
                let meaning = "nothing is evicted now, but a memory limit would let Redis delete held locks";
                Finding::note("eviction", found("without a limit"), meaning).fix("set maxmemory-policy noeviction")
            }
            (_, true) if self.accepts_evictions => {
                let meaning = "a full server deletes held locks, which the URL accepts";
                Finding::note("eviction", found("with a limit"), meaning).unless("it is evicted")
            }
            (_, true) => {
                let meaning = "a full server deletes held locks, so clients refuse it once it is nearly full";
                let finding = Finding::danger("eviction", found("with a limit"), meaning).unless("it is evicted");
                finding.fix("set maxmemory-policy noeviction, or keep the locks in another Redis")
            }
        })
    }

    fn persistence(&self, place: Place) -> Known<Finding> {
        const CRASH: &str = "a crash loses the last writes";

        let effect = match place {
            Place::InRedlock => "this node forgets its votes, so two clients may each get a majority",
            _ => "all locks are free, although a holder that is cut off still works",
        };
        if self.info.one_of(&["aof_enabled"], &["0", "1"])? == "0" {
            // Redis saves a snapshot when it is stopped on purpose.
            let (found, event) = match self.save.as_deref() {
                Ok("") => ("none", "a restart"),
                Ok(_) => ("snapshots only", "a crash of the server"),
                Err(_) => ("no append-only file", "a crash of the server"),
            };
            let finding = Finding::danger("persistence", found, format!("after {event} {effect}"));
            let finding = finding.unless("Redis restarts");
            return Ok(finding.fix(match place {
                Place::InRedlock => {
                    "set appendonly yes and appendfsync always, or restart a node only after the longest ttl"
                }
                _ => "set appendonly yes",
            }));
        }
        Ok(match self.appendfsync.as_deref() {
            Ok("always") if self.no_fsync_on_rewrite.as_deref() == Ok("yes") => {
                let meaning = "while Redis saves or rewrites its data, a power failure may lose the newest locks";
                let finding = Finding::note("persistence", "append-only file, not always", meaning).unless(CRASH);
                finding.fix("set no-appendfsync-on-rewrite no if that matters")
            }
            Ok("always") => {
                Finding::ok("persistence", "append-only file, always", "a restart with this file forgets no lock")
            }
            Err(why) => {
                let why = format!("there is an append-only file, but appendfsync is unknown: {why}");
                Finding::unchecked("persistence", why).unless(CRASH)
            }
            Ok(other) => {
                let found = format!("append-only file, {other}");
                let meaning = "a planned restart keeps the locks, but a crash or a power failure may lose the newest";
                let finding = Finding::note("persistence", found, meaning).unless(CRASH);
                finding.fix("set appendfsync always if that matters")
            }
        })
    }

    fn failed_save(&self) -> Known<Option<Finding>> {
        let fields = ["rdb_last_bgsave_status", "aof_last_write_status"];
        let state = |field: &str| self.info.one_of(&[field], &["ok", "err"]);
        let Some(failed) = fields.into_iter().find(|field| state(field) == Ok("err")) else {
            // There is nothing to report only if each state is known.
            for field in fields {
                state(field)?;
            }
            return Ok(None);
        };
        let meaning = "the server cannot save its data, and then refuses new locks by default";
        let finding = Finding::danger("saving", format!("{failed}: err"), meaning);
        Ok(Some(finding.fix("see its log, and free some disk space")))
    }

    fn replication(&self, place: Place) -> Known<Finding> {
        let replicas = self.info.field(&["connected_slaves", "connected_replicas"])?;
        let found = if replicas == "1" { "1 replica".to_owned() } else { format!("{replicas} replicas") };
        Ok(match (replicas, place) {
            // A master keeps its backlog for a while after its last replica has left, by default for an hour.
            ("0", _) if self.info.field(&["repl_backlog_active"]) == Ok("1") => {
                let meaning = "this server has replicated before, and a failover to a disconnected replica loses \
                               every newer lock";
                let finding = Finding::note("replication", "none", meaning).unless("a failover loses it");
                finding.fix("do not promote a replica before it has caught up")
            }
            ("0", Place::Alone | Place::InRedlock) => Finding::ok("replication", "none", "no replica is connected now"),
            ("0", _) => {
                let meaning = "no replica can take over, so no lock can be acquired while this server is down";
                Finding::note("replication", "none", meaning).fix("add a replica")
            }
            (_, Place::InRedlock) => {
                let meaning =
                    "after a failover the new server lacks the last votes, so two clients may each get a majority";
                let finding = Finding::danger("replication", found, meaning).unless("a failover loses it");
                finding.fix("remove the replicas: each node of a Redlock must be a single server")
            }
            (_, Place::UnderSentinel) => {
                let meaning = "a failover may lose the last locks, and SENTINEL FAILOVER briefly leaves two masters, \
                               against which fencing tokens do not help";
                Finding::note("replication", found, meaning).unless("a failover loses it").fix(
                    "pause writes for a planned failover, or use Valkey's COORDINATED \
                     (docs/stores/redis.md#planned-failover); if two holders do damage, use etcd or ZooKeeper, \
                     and check fencing tokens",
                )
            }
            _ => {
                let meaning = "a replica may lag behind its master, so a failover may lose the last locks";
                let finding = Finding::note("replication", found, meaning).unless("a failover loses it");
                finding
                    .fix("if two holders do damage, check fencing tokens; etcd and ZooKeeper keep locks in a failover")
            }
        })
    }
}

/// The reply to INFO.
#[derive(Debug)]
struct Info {
    text: Known<String>,
}

impl Info {
    /// The value of a field. `names` are its spellings in Redis and Valkey.
    fn field(&self, names: &[&str]) -> Known<&str> {
        let mut fields = self.text.as_ref()?.lines().filter_map(|line| line.split_once(':'));
        let value = fields.find(|(name, _)| names.contains(name)).map(|(_, value)| value.trim());
        value.ok_or_else(|| format!("INFO has no `{}`", names.join("` or `")))
    }

    /// The value of a field, if it is one of those whose meaning we know.
    fn one_of(&self, names: &[&str], values: &[&str]) -> Known<&str> {
        let value = self.field(names)?;
        if values.contains(&value) {
            Ok(value)
        } else {
            Err(format!("INFO reports the unknown value `{}:{value}`; look it up in the server's manual", names[0]))
        }
    }

    /// How many keys a database has. An empty one has no line.
    fn keys(&self, database: i64) -> Known<u64> {
        match self.field(&[&format!("db{database}")]) {
            Ok(line) => {
                let keys = line.split(',').find_map(|part| part.strip_prefix("keys=")?.parse().ok());
                keys.ok_or_else(|| format!("`{line}` is not understood"))
            }
            Err(_) if self.text.as_ref().is_ok_and(|info| info.contains("# Keyspace")) => Ok(0),
            Err(why) => Err(why),
        }
    }
}

/// A check that could not run. The report's guarantees then list the risk that the check might have ruled out.
fn unchecked(check: &'static str, why: impl Display) -> Finding {
    let finding = Finding::unchecked(check, why);
    match check {
        "eviction" => finding.unless("it is evicted"),
        "persistence" => finding.unless("Redis restarts"),
        "replication" => finding.unless("a failover loses it"),
        _ => finding,
    }
}

/// Asks for one setting, because older servers accept only one at a time.
pub(super) async fn setting(connection: &mut MultiplexedConnection, name: &str) -> Known<String> {
    let found = cmd("CONFIG").arg("GET").arg(name).query_async::<HashMap<String, String>>(connection).await;
    known("CONFIG GET", found)?.remove(name).ok_or_else(|| format!("CONFIG GET has no `{name}`"))
}

pub(super) fn known<T>(command: &str, answer: RedisResult<T>) -> Known<T> {
    answer.map_err(|error| format!("{command} failed: {}", reason(&error)))
}

pub(super) async fn connect(client: &Client, access: &Access) -> RedisResult<MultiplexedConnection> {
    let limit = access.limits.request.unwrap_or_default().max(MIN_REQUEST_TIMEOUT);
    lock_redis::cli::connect(client, &access.options().with_request_limit(limit)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::Level;

    fn findings(info: &str) -> Vec<Finding> {
        let (info, refused) = (Info { text: Ok(info.replace(' ', "\r\n")) }, || "refused".to_owned());
        let (appendfsync, save, clock_ahead, fences) = (Err(refused()), Err(refused()), Err(refused()), Err(refused()));
        Server {
            info,
            appendfsync,
            no_fsync_on_rewrite: Err(refused()),
            save,
            clock_ahead,
            fences,
            accepts_evictions: false,
        }
        .findings(Place::Alone)
    }

    #[test]
    fn a_field_that_is_missing_or_not_understood_is_never_fine() {
        for info in ["", "redis_version:x redis_mode:proxy role:master maxmemory_policy:allkeys-lru aof_enabled:yes"] {
            let findings = findings(info);
            assert!(findings.iter().all(|finding| !finding.checked), "{findings:?}");
            let checks: Vec<_> =
                findings.iter().map(|finding| finding.check).filter(|check| *check != "topology").collect();
            assert_eq!(checks, CHECKS);
        }
    }

    #[test]
    fn a_version_without_readers_and_permits_gets_a_note() {
        for (info, level) in [("redis_version:6.0.14", Level::Note), ("redis_version:6.2.0", Level::Ok)] {
            assert_eq!(findings(info).iter().find(|finding| finding.check == "version").unwrap().level, level);
        }
    }

    #[test]
    fn garnet_and_kvrocks_are_named() {
        assert_eq!(findings("garnet_version:1.0.0 redis_version:7.4.3")[0].found, "Garnet 1.0.0");
        assert_eq!(findings("kvrocks_version:2.15.0 redis_version:7.0.0")[0].found, "Kvrocks 2.15.0");
    }

    #[test]
    fn a_wrong_server_is_found_in_each_spelling() {
        for info in [
            "redis_mode:cluster",
            "server_mode:cluster",
            "server_mode:sentinel",
            "role:slave",
            "role:replica",
            "role:active-replica",
            "redis_version:5.0.14",
        ] {
            assert!(findings(info).iter().any(|finding| finding.level == Level::Danger), "{info}");
        }
    }
}
