//! A lock in a program of its own, which speaks the protocol of `docs/drivers.md`.

use std::path::PathBuf;

use crate::adapter::ForDrivers;
use crate::kind::Store;

/// All that the lab and the benchmarks know of a lock that is not ours.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Driver {
    /// Its name in reports.
    pub name: String,
    /// What it is, in half a line.
    pub summary: String,
    /// The version of its library, if it is [one that `./x` fetches](crate::library).
    pub version: Option<String>,
    /// Where it keeps its locks. The adapter of this store has [`ForDrivers`].
    pub store: Store,
    /// The program and its first arguments. The address and the lease follow.
    pub command: Vec<String>,
    /// The directory in which it runs.
    pub folder: PathBuf,
    /// What the lab's check has found.
    pub found: Found,
}

/// What a driver does before any fault is played.
#[derive(Clone, Debug, Default)]
pub struct Found {
    /// It answers `token`.
    pub has_token: bool,
    /// It answers `time`, and needs no replica.
    pub has_timing: bool,
    /// It answers `held`.
    pub has_held: bool,
    /// It grants a lock that another client holds.
    pub excludes_nobody: bool,
    /// Two clients get a free lock if one of them asks between two requests of the other.
    pub has_race: bool,
    /// The commands with which it takes a free lock.
    pub acquire: Vec<String>,
    /// The commands of a renewal, each once. They are empty if it only keeps a session alive. None if a holder is
    /// silent.
    pub renewal: Option<Vec<String>>,
    /// The lock of a paused holder does not end with its lease.
    pub outlasts_its_lease: bool,
    /// The lock of a killed holder is free at once, as an advisory lock of PostgreSQL is.
    pub ends_with_connection: bool,
    /// It grants a lock again that it holds already.
    pub reenters: bool,
    /// It does not answer `held`, and goes on renewing a lock that another client has taken.
    pub renews_lost_lock: bool,
    /// With a short lease, it leaves its lock to expire instead of releasing it.
    pub skips_short_release: bool,
    /// For how many replicas of Redis it waits even if the server has none.
    pub awaited_replicas: usize,
}

impl Found {
    /// Whether the lock ends only with its connection, or when it is released.
    #[must_use]
    pub const fn has_no_lease(&self) -> bool {
        self.ends_with_connection && self.outlasts_its_lease
    }

    /// What a reader of the driver's cells must know, a sentence each.
    #[must_use]
    pub fn warnings(&self) -> Vec<&'static str> {
        const TWICE: &str = "Even without a fault, two clients that ask at about the same time both get the lock.";
        const OUTLASTS: &str = "Its locks do not end with the lease that it is given. So some faults have no effect, \
                                and a lock that is stuck here may end later.";
        const NO_LEASE: &str = "Its locks end with their connection, so it is judged against postgres-advisory. It has \
                                no lease, so a holder that hangs keeps its lock. If the lock is a row, check in your \
                                code that a release on a new connection cannot free another holder's lock.";
        const ENDS_EARLY: &str = "Its lock is free soon after its holder is killed, so it is judged against \
                                  postgres-advisory. If it does not end with its connection, give it the lease that \
                                  is the driver's last argument.";
        const REENTERS: &str = "A process that holds the lock gets it again. Unless the lock is re-entrant on purpose, \
                                all threads and tasks of that process can hold it at once. To prevent this, give each \
                                acquire a new random owner, or its own connection if the lock ends with it. Return \
                                that to the caller, and store it in no field that threads share.";
        const RENEWS: &str = "It goes on renewing a lock that another client has taken, so it seems to ignore a \
                              refused renewal. Stop the work at the first refusal, and answer `held` so that this is \
                              tested.";

        let all = [
            (self.excludes_nobody || self.has_race, TWICE),
            (self.reenters, REENTERS),
            (self.renews_lost_lock, RENEWS),
            (self.outlasts_its_lease, if self.ends_with_connection { NO_LEASE } else { OUTLASTS }),
            (self.ends_with_connection && !self.outlasts_its_lease, ENDS_EARLY),
        ];
        all.into_iter().filter_map(|(applies, warning)| applies.then_some(warning)).collect()
    }
}

impl Driver {
    /// The driver that this line of the shell starts.
    #[must_use]
    pub fn of_shell(name: &str, store: Store, line: &str) -> Self {
        let command = ["sh", "-c", &format!("{line} \"$@\""), "sh"].map(str::to_owned);
        Self::new(name, line, store, command.into())
    }

    /// The driver that this program and its first arguments start.
    #[must_use]
    pub fn new(name: &str, summary: &str, store: Store, command: Vec<String>) -> Self {
        let (name, summary, folder) = (name.to_owned(), summary.to_owned(), PathBuf::from("."));
        Self { name, summary, version: None, store, command, folder, found: Found::default() }
    }

    /// Its argument for the servers at these URLs.
    #[must_use]
    pub fn address(&self, urls: &[String]) -> String {
        if self.of_store().gets_all_servers { urls.join(",") } else { urls[0].clone() }
    }

    /// The name of a lock in its commands.
    #[must_use]
    pub fn lock_name(&self, key: &str) -> String {
        format!("{}{key}", self.of_store().name_prefix)
    }

    /// Whether a request, which is a command and its arguments, may be about a lock.
    #[must_use]
    pub fn may_concern_a_lock(&self, request: &[impl AsRef<[u8]>]) -> bool {
        let is =
            |name: &&str| request.first().is_some_and(|first| first.as_ref().eq_ignore_ascii_case(name.as_bytes()));
        !self.of_store().connection_commands.iter().any(is)
    }

    /// The command of a request, if it may be about a lock. Those of Redis are in capitals.
    #[must_use]
    pub fn command_of(&self, request: &[impl AsRef<[u8]>]) -> Option<String> {
        let name = String::from_utf8_lossy(request.first()?.as_ref());
        let is_redis = matches!(self.store, Store::Redis | Store::Nodes);
        self.may_concern_a_lock(request).then(|| if is_redis { name.to_ascii_uppercase() } else { name.into_owned() })
    }

    fn of_store(&self) -> &'static ForDrivers {
        self.store.adapter().drivers.as_ref().expect("only a store that takes drivers can be chosen")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_that_is_judged_as_an_advisory_one_always_says_so() {
        for outlasts_its_lease in [false, true] {
            let found = Found { ends_with_connection: true, outlasts_its_lease, ..Found::default() };
            assert!(found.warnings().concat().contains("postgres-advisory"), "{found:?}");
        }
    }
}
