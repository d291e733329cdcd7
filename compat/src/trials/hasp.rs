//! Two versions of `hasp` share a lock.

use std::time::{Duration, Instant};
use std::{fs, thread};

use lock_core::backend::wait::FLOOR;
use lock_testkit::TempFolder;
use lock_testkit::support::block_until;
use serde_json::Value;

use crate::running::Running;
use crate::servers::Servers;
use crate::version::Version;

type Url = fn(&Servers) -> String;
type Trial = fn(&SharedLock, &Servers);

/// Each strategy, and each parameter that changes what is stored.
pub(crate) const STRATEGIES: &[(&str, Url)] = &[
    ("redis-token", Servers::redis),
    ("redis-reentrant", |servers| servers.redis() + "?strategy=reentrant"),
    ("redis-fair", |servers| servers.redis() + "?strategy=fair"),
    ("cluster-token", |servers| servers.cluster() + "?prefix=jobs:"),
    ("cluster-reentrant", |servers| servers.cluster() + "?strategy=reentrant"),
    ("cluster-fair", |servers| servers.cluster() + "?strategy=fair&prefix=jobs:"),
    ("sentinel-token", |servers| servers.sentinel() + "/1"),
    ("redlock-fenced", Servers::redlock),
    ("redlock-plain", |servers| servers.redlock() + "?strategy=plain&prefix=jobs:"),
    ("etcd", Servers::etcd),
    ("etcd-raw", |servers| servers.etcd() + "?names=raw&prefix=jobs/"),
    ("zookeeper", Servers::zookeeper),
    ("zookeeper-kazoo", |servers| servers.zookeeper() + "?naming=kazoo&prefix=/jobs"),
    ("postgres", Servers::postgres),
    ("pgbouncer", Servers::pooler),
    ("pgbouncer-schema", |servers| servers.pooler() + "&schema=tenant&prefix=jobs"),
];

pub(crate) const TRIALS: &[(&str, Trial)] = &[
    ("excludes", |lock, _| lock.excludes()),
    ("wakes", SharedLock::wakes),
    ("status_and_unlock", |lock, _| lock.status_and_unlock()),
    ("min_hold", |lock, _| lock.min_hold()),
    ("contention", |lock, _| lock.contention()),
];

pub(crate) const NOT_OBTAINED: i32 = 75;
pub(crate) const LOST: i32 = 76;

/// A lock that no other trial uses. `first` gets it before `second`.
#[derive(Clone, Debug)]
pub(crate) struct SharedLock {
    pub(crate) url: String,
    pub(crate) key: String,
    pub(crate) first: Version,
    pub(crate) second: Version,
}

impl SharedLock {
    /// Also with a name that the stores must escape.
    fn excludes(&self) {
        for lock in [self, &Self { key: format!("{} {{ä}}:%2F*.'\\", self.key), ..self.clone() }] {
            let (holder, earlier) = lock.hold(self.first);
            lock.start(self.second, "run --no-wait", &["true"]).exits_with(NOT_OBTAINED);
            holder.exits_with(0);
            let (holder, later) = lock.hold(self.second);
            self.assert_growing(&[earlier, later]);
            holder.exits_with(0);
        }
    }

    /// A waiter tries once more just after it has subscribed, and then not for three quarters of `FLOOR`. So a grant
    /// between these attempts shows a wake-up. A later one shows nothing, and the trial tries again.
    fn wakes(&self, servers: &Servers) {
        // Behind a pooler, waiters always poll. But a holder there wakes those that are connected to the server itself.
        let url = match self.url.split_once("?pooler=true") {
            Some((_, parameters)) => format!("{}?pooler=false{parameters}", servers.postgres()),
            None => self.url.clone(),
        };
        let direct = Self { url, ..self.clone() };
        let is_woken = || {
            let (mut holder, earlier) = self.hold(self.first);
            let started = Instant::now();
            let mut waiter = direct.start(self.second, "hold", &[]);
            block_until("the other version sees the waiter", || {
                match direct.status(self.first, "")["waiters"].as_u64() {
                    Some(waiters) => waiters == 1,
                    None => servers.redlock_has_waiter(&self.key),
                }
            });
            thread::sleep(FLOOR / 4);
            holder.close_input();
            let later = token(&waiter.line());
            let was_woken = started.elapsed() < FLOOR * 3 / 4;
            self.assert_growing(&[earlier, later]);
            holder.exits_with(0);
            waiter.exits_with(0);
            was_woken
        };
        // Twice in a row, because a slow second attempt looks like a wake-up.
        block_until("a waiter gets the lock before its first poll", || is_woken() && is_woken());
    }

    fn status_and_unlock(&self) {
        let (holder, earlier) = self.hold(self.first);
        let (own, other) = (self.status(self.first, ""), self.status(self.second, ""));
        assert_eq!((&other["held"], other["fencing_token"].as_u64()), (&true.into(), earlier));
        for field in ["key", "holder", "label"] {
            assert_eq!(own[field], other[field], "{field}");
        }
        assert_eq!(own["remaining_ms"].is_u64(), other["remaining_ms"].is_u64());
        assert_eq!(self.status(self.second, "--prefix")["key"], self.key);

        self.start(self.second, "unlock --force --yes", &[]).exits_with(0);
        let (next, later) = self.hold(self.second);
        self.assert_growing(&[earlier, later]);
        holder.exits_with(LOST);
        // The late release has left the new holder alone.
        next.exits_with(0);
    }

    fn min_hold(&self) {
        let started = Instant::now();
        let mut job = self.start(self.first, "run --min-hold 1500ms", &["echo"]);
        job.line();
        self.start(self.second, "run --wait 20s", &["true"]).exits_with(0);
        assert!(started.elapsed() >= Duration::from_millis(1500), "the lock was free after {:?}", started.elapsed());
        job.exits_with(0);
    }

    /// Waiters of both versions are in one queue. `mkdir` fails if two of them hold the lock.
    fn contention(&self) {
        const WORK: &str =
            r#"cd "$0" && mkdir held && echo "$HASP_FENCING_TOKEN" >>tokens && sleep 0.03 && rmdir held"#;

        let folder = TempFolder::new("hasp-contention-").unwrap();
        let work = ["sh", "-c", WORK, folder.path().to_str().unwrap()];
        thread::scope(|scope| {
            for version in [self.first, self.second].repeat(2) {
                scope.spawn(move || (0..2).for_each(|_| self.start(version, "run", &work).exits_with(0)));
            }
        });
        let tokens: Vec<_> = fs::read_to_string(folder.path().join("tokens")).unwrap().lines().map(token).collect();
        assert_eq!(tokens.len(), 8);
        self.assert_growing(&tokens);
    }

    /// Starts `hasp ARGUMENTS KEY -- COMMAND`.
    pub(crate) fn start(&self, version: Version, arguments: &str, command: &[&str]) -> Running {
        let mut hasp = version.program("hasp");
        hasp.env("HASP_STORE", &self.url).args(arguments.split_whitespace()).arg(&self.key).arg("--").args(command);
        Running::start(&mut hasp)
    }

    /// Takes the lock, which must be free. Returns the holder and its fencing token.
    pub(crate) fn hold(&self, version: Version) -> (Running, Option<u64>) {
        let mut holder = self.start(version, "hold --no-wait", &[]);
        let token = token(&holder.line());
        (holder, token)
    }

    pub(crate) fn status(&self, version: Version, option: &str) -> Value {
        serde_json::from_str(&self.start(version, &format!("status --json {option}"), &[]).line()).unwrap()
    }

    pub(crate) fn assert_growing(&self, tokens: &[Option<u64>]) {
        let has_tokens = !self.url.contains("strategy=plain");
        assert!(tokens.iter().all(|token| token.is_some() == has_tokens), "{tokens:?}");
        assert!(tokens.iter().flatten().is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
    }
}

pub(crate) fn token(line: &str) -> Option<u64> {
    line.split(' ').next()?.parse().ok()
}
