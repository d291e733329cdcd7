//! Two versions of `hasp` share a lock.

use std::time::{Duration, Instant};
use std::{fs, thread};

use lock_core::backend::wait::FLOOR;
use lock_testkit::TempFolder;
use lock_testkit::support::block_until;
use serde_json::Value;

use crate::library::client;
use crate::running::Running;
use crate::servers::Servers;
use crate::version::Version;

type Url = fn(&Servers) -> String;
type Trial = fn(&SharedLock, &Servers);

/// Each strategy, and each parameter that changes what is stored.
pub(crate) const STRATEGIES: &[(&str, Url)] = &[
    // It comes first, because its trials wait longest.
    ("kubernetes", Servers::kubernetes),
    ("local", Servers::local),
    ("local-prefix", |servers| servers.local() + "?prefix=jobs"),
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
    ("mysql", Servers::mysql),
];

pub(crate) const TRIALS: &[(&str, Trial)] = &[
    ("excludes", |lock, _| lock.excludes()),
    ("wakes", SharedLock::wakes),
    ("status_and_unlock", |lock, _| lock.status_and_unlock()),
    ("min_hold", |lock, _| lock.min_hold()),
    ("contention", |lock, _| lock.contention()),
];

const UNAVAILABLE: i32 = 69;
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
            lock.refuses(self.second, "");
            holder.exits_with(0);
            let (holder, later) = lock.hold(self.second);
            self.assert_growing(&[earlier, later]);
            holder.exits_with(0);
        }
    }

    /// Behind a pooler, waiters always poll. But a holder there wakes those that are connected to the server itself.
    fn wakes(&self, servers: &Servers) {
        let direct = Self { url: servers.direct(&self.url), ..self.clone() };
        let (holder, earlier) = self.hold(self.first);
        // These servers report a deletion themselves, so the versions need not agree on a message.
        let mut waiter = if self.url.starts_with("etcd") || self.url.starts_with("zookeeper") {
            self.start(self.second, "hold", &[])
        } else {
            client(self.second, &["wait", &direct.url, &self.key])
        };
        block_until("the other version sees the waiter", || match direct.status(self.first, "")["waiters"].as_u64() {
            Some(waiters) => waiters == 1,
            None => servers.redlock_has_waiter(&self.key),
        });
        // A waiter tries once more just after it has subscribed. If that came after the release, it would need no wake-up.
        thread::sleep(FLOOR / 4);
        assert!(waiter.is_silent(), "both versions hold the lock");
        holder.exits_with(0);
        self.assert_growing(&[earlier, token(&waiter.line())]);
        waiter.exits_with(0);
    }

    fn status_and_unlock(&self) {
        let (holder, earlier) = self.hold(self.first);
        let (own, other) = (self.status(self.first, ""), self.status(self.second, ""));
        assert_eq!((&other["held"], other["fencing_token"].as_u64()), (&true.into(), earlier));
        for field in ["key", "holder", "label"] {
            assert_eq!(own[field], other[field], "{field}");
        }
        let never_tells_time = self.url.starts_with("kubernetes") && matches!(self.second, Version::Released("0.1.2"));
        assert_eq!(own["remaining_ms"].is_u64() && !never_tells_time, other["remaining_ms"].is_u64());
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
        // Long enough for a busy machine.
        hasp.env("HASP_REQUEST_LIMIT", "10s");
        hasp.env("HASP_STORE", &self.url).args(arguments.split_whitespace()).arg(&self.key).arg("--").args(command);
        Running::start(&mut hasp)
    }

    /// Runs a `hasp` that must change nothing. Before 0.1.2 no option raises its request timeout, so it runs again,
    /// twice at most, if the store has not answered. Every answer counts.
    fn ask(&self, version: Version, arguments: &str, command: &[&str]) -> Running {
        for _ in 0..2 {
            let mut hasp = self.start(version, arguments, command);
            if hasp.end().code() != Some(UNAVAILABLE) {
                return hasp;
            }
            lock_testkit::repetition::report(format_args!("hasp {arguments} {}", self.key), "the store did not answer");
        }
        self.start(version, arguments, command)
    }

    /// Checks that `hasp run` with these options does not run its command.
    pub(crate) fn refuses(&self, version: Version, options: &str) {
        self.ask(version, &format!("run --no-wait {options}"), &["false"]).exits_with(NOT_OBTAINED);
    }

    /// Takes the lock, which must be free. Returns the holder and its fencing token.
    pub(crate) fn hold(&self, version: Version) -> (Running, Option<u64>) {
        self.hold_with(version, "")
    }

    /// As [`hold`](Self::hold), with these options. The wait outlasts a late reply, but not a lease that was left.
    pub(crate) fn hold_with(&self, version: Version, options: &str) -> (Running, Option<u64>) {
        let mut holder = self.start(version, &format!("hold --wait 9s {options}"), &[]);
        let token = token(&holder.line());
        (holder, token)
    }

    pub(crate) fn status(&self, version: Version, option: &str) -> Value {
        serde_json::from_str(&self.ask(version, &format!("status --json {option}"), &[]).line()).unwrap()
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
