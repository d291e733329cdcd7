//! Tells the author of a lock what to fix, what no code can fix, and what was not tested.

mod cause;
mod remedy;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::driver::{BEYOND_THE_ALGORITHMS, Driver, FAIL_ONLY_IF_BROKEN, SCENARIOS};
use crate::failure::NotPlayable;
use crate::matrix::Cell;
use crate::scenario::{Expected, Observed, Outcome, Scenario, catalogue};
use crate::strategy::kind::{Kind, Store};

/// The id of the entry about two holders without any fault, which the check of a driver finds.
pub const NO_FAULT: &str = "C1";

/// What the faults say about a lock that `--driver` has added. A fault that it survives is in no group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Verdict {
    /// The name of the lock.
    pub strategy: String,
    /// What breaks this lock, although a correct lock on its store survives it.
    pub fix: Vec<Entry>,
    /// What also breaks a correct lock on its store.
    pub limits: Vec<Entry>,
    /// The faults that were not judged.
    pub not_tested: Vec<Entry>,
}

/// One fault in a verdict.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Entry {
    /// The fault, such as `S19`. `C1` stands for two holders without any fault.
    pub scenario: String,
    /// Its name in a few words.
    pub name: String,
    /// Why the lock broke, or why the fault was not judged, in sentences.
    pub cause: String,
    /// What helps, in sentences.
    pub remedy: String,
    /// What it means for `--strict`.
    pub strict: Strict,
}

/// What an entry means for `--strict`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[allow(clippy::exhaustive_enums, reason = "an entry counts or does not, and the user may accept it")]
pub enum Strict {
    /// It makes the exit code 1.
    Fails,
    /// It would fail, but `--allow` names it.
    Allowed,
    /// It does not count.
    Passes,
}

/// Why something happened, and what helps.
struct Explanation {
    cause: String,
    remedy: String,
}

impl Explanation {
    fn new(cause: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { cause: cause.into(), remedy: remedy.into() }
    }
}

impl Verdict {
    /// Judges a driver by the cells of a run. `planned` has the faults of that run, and `allowed` the ids that the user
    /// accepts.
    #[must_use]
    pub fn new(driver: &Driver, planned: &[&Scenario], cells: &[Cell], allowed: &[&str]) -> Self {
        let entry = |id: &str, name: &str, Explanation { cause, remedy }, counts: bool| Entry {
            scenario: id.to_owned(),
            name: name.to_owned(),
            cause,
            remedy,
            strict: match (counts, allowed.contains(&id)) {
                (true, false) => Strict::Fails,
                (true, true) => Strict::Allowed,
                (false, _) => Strict::Passes,
            },
        };
        let outcome_of = |id: &str| {
            let cell = cells.iter().find(|cell| cell.strategy.name() == driver.name && cell.scenario.id == id);
            cell.map(|cell| &cell.outcome)
        };
        let broke = |id: &str| outcome_of(id).is_some_and(|outcome| outcome.damage().is_some());
        let mut verdict = Self { strategy: driver.name.clone(), ..Self::default() };
        verdict.fix.extend(cause::without_fault(driver).map(|why| entry(NO_FAULT, "no fault at all", why, true)));
        for scenario in SCENARIOS.map(|id| catalogue::find(id).expect("the catalogue has the faults for drivers")) {
            let id = scenario.id;
            if BEYOND_THE_ALGORITHMS.contains(&id) && !Kind::REDIS(Kind::Driver(driver.store)) {
                continue;
            }
            let is_fixable = is_fixable(scenario, driver);
            let must_be_judged = is_fixable && !FAIL_ONLY_IF_BROKEN.contains(&id);
            let (group, why, counts) = match outcome_of(id) {
                None => {
                    let why =
                        Explanation::new("This run did not get that far, or has left it out.", "Play all faults.");
                    (&mut verdict.not_tested, why, must_be_judged && planned.iter().any(|one| one.id == id))
                }
                Some(_) if driver.found.excludes_nobody => {
                    let why = Explanation::new("No fault can be judged while the lock excludes nobody.", "Fix C1.");
                    (&mut verdict.not_tested, why, must_be_judged)
                }
                Some(Outcome { observed: Observed::LeftOut(reason), .. }) => {
                    (&mut verdict.not_tested, not_played(*reason), must_be_judged && !OPTIONAL.contains(reason))
                }
                Some(Outcome { observed: Observed::Inconclusive(why), has_bad_driver, .. }) => {
                    let remedy = if *has_bad_driver {
                        "Let the driver answer `error` instead of ending or hanging."
                    } else {
                        "If the machine was busy, run the check again. Otherwise read the time line in the report."
                    };
                    let why = Explanation::new(format!("The play ended early: {why}."), remedy);
                    (&mut verdict.not_tested, why, !FAIL_ONLY_IF_BROKEN.contains(&id))
                }
                Some(_) if !broke(id) => continue,
                Some(_) if id == "S30" && broke("S67") => {
                    let why = Explanation::new("The lease also ends if no renewal fails.", "Fix S67.");
                    (&mut verdict.not_tested, why, false)
                }
                Some(outcome) if is_fixable => (&mut verdict.fix, cause::of(scenario, driver, outcome, &broke), true),
                Some(_) => (&mut verdict.limits, limit(id, driver), false),
            };
            group.push(entry(id, own_name(id).unwrap_or(scenario.name), why, counts));
        }
        verdict
    }

    /// The entries of all groups.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.fix.iter().chain(&self.limits).chain(&self.not_tested)
    }

    /// Whether `--strict` accepts the lock.
    #[must_use]
    pub fn passes(&self) -> bool {
        self.entries().all(|entry| entry.strict != Strict::Fails)
    }
}

/// A lock need not have these features, so `--strict` does not ask for their faults.
const OPTIONAL: [NotPlayable; 4] =
    [NotPlayable::NO_TOKEN, NotPlayable::NO_HELD, NotPlayable::NO_RENEWAL, NotPlayable::NO_LEASE];

/// What the author of a driver must know about this play, although it could not be judged.
#[must_use]
pub fn warning(cell: &Cell) -> Option<&'static str> {
    const GIVES_UP: &str = "It stops renewing after an error, and another client gets the lock (S30). That gives two \
                            holders, unless the work has stopped. Stop it before the lease ends, and answer `held` so \
                            that this is tested.";

    (cell.outcome.observed == Observed::LeftOut(NotPlayable::GIVES_UP)).then_some(GIVES_UP)
}

/// The name of a fault in a verdict, if that of the catalogue speaks of things that most locks do not have.
#[must_use]
pub fn own_name(id: &str) -> Option<&'static str> {
    match id {
        "S01" => Some("crash during an acquire"),
        "S12" => Some("race for an expired entry"),
        "S28" => Some("ordinary release"),
        "S30" => Some("one failed renewal"),
        "S59" => Some("holder cut off from the store"),
        _ => None,
    }
}

/// Whether a correct lock of this kind survives the fault, as our own one does.
fn is_fixable(scenario: &Scenario, driver: &Driver) -> bool {
    let ours = match driver.store {
        Store::Postgres if driver.found.ends_with_connection => Kind::PostgresAdvisory,
        Store::Nodes => Kind::RedlockFenced,
        Store::Etcd => Kind::Etcd,
        Store::ZooKeeper => Kind::ZooKeeper,
        Store::Postgres => Kind::PostgresLease,
        _ => Kind::Token,
    };
    let survives = !matches!(scenario.expect(ours), Expected::Breaks(_) | Expected::Stuck(_));
    survives && !BEYOND_THE_ALGORITHMS.contains(&scenario.id)
}

fn limit(id: &str, driver: &Driver) -> Explanation {
    const FAILOVER: &str = "The server granted the lock before its replica had it.";

    match (id, driver.store) {
        ("S33" | "S36", _) if driver.found.ends_with_connection => Explanation::new(
            "The lock ended with its connection, and B got it before A could notice.",
            "Do the protected work on the lock's own connection, so that it ends with the lock. Or keep the lock in a \
             table, with a synchronous replica.",
        ),
        ("S33", Store::Postgres) => Explanation::new(FAILOVER, "Use a synchronous replica."),
        ("S33", _) => Explanation::new(
            FAILOVER,
            "After the write, send WAIT on the same connection, and count the grant only if all replicas have it. Or \
             use a store with consensus, such as etcd.",
        ),
        ("S36", _) => Explanation::new(
            "The server came back empty, and granted the lock again.",
            "Set `appendonly yes` and `appendfsync always`, delay restarts by the longest lease, or use a store with \
             consensus.",
        ),
        ("S36reach", _) => Explanation::new(
            "The server came back empty, and B got the lock before A had noticed.",
            "Renew each lock as soon as the connection ends, and take no lock until `INFO` shows an uptime of 3 s.",
        ),
        ("S40flush", _) => Explanation::new(
            "The server was flushed, and B got the lock before A had noticed.",
            "`CLIENT TRACKING ON OPTIN` announces a flush. Then renew each lock at once, and take none for 2 s.",
        ),
        _ => Explanation::new(
            "The lease ended during a pause, and no lock can stop the late write.",
            "Give each grant a fencing token, and let the resource refuse older ones.",
        ),
    }
}

fn not_played(reason: NotPlayable) -> Explanation {
    let remedy = match reason {
        NotPlayable::NO_TOKEN => "Answer `token NAME` with the fencing token, if your lock has one.",
        NotPlayable::NO_HELD | NotPlayable::GIVES_UP => {
            "Answer `held NAME` with `ok` or `lost`, if your lock can tell."
        }
        NotPlayable::NO_RENEWAL => "If your program renews its locks, let the driver do so, too.",
        NotPlayable::NO_CLOCK => "Check in your code that no decision depends on the client's wall clock.",
        NotPlayable::NO_GRANT | NotPlayable::NO_EXPIRY => {
            "Answer `try` with `ok` once the holder's lease has ended. The lease is the driver's last argument, and \
             may differ between clients. If a crashed holder blocks the lock (S52), fix that first."
        }
        NotPlayable::NO_LEASE => {
            "You cannot with this kind of lock. If it is a row, check in your code that a release compares the owner."
        }
        NotPlayable::ENDS_WITH_SESSION => "You cannot with this kind of lock, and need not.",
        NotPlayable::NO_RELEASE => {
            "If your lock skips its release near the end of its lease, let the driver make that margin a tenth of the \
             lease."
        }
        NotPlayable::NO_ROW => "Check in your code that a renewal which changes no row ends the work.",
        NotPlayable::NO_ANSWER => {
            "Let `try` get your client library's error within 10 s, for example with `maxRetriesPerRequest: 2` in \
             ioredis. A timeout of the driver does not count. Or check in your code that an error is never a grant."
        }
        _ => "Answer each command only after the store has answered, and renew the lock until its release.",
    };
    Explanation::new(format!("Not run, because {reason}."), remedy)
}
