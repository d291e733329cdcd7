use crate::wire::names::Names;
use crate::wire::statement::Statement;

/// The function that acquires a lock. It is not `hasp_acquire`, because a client of version 0.1.0 may overwrite that
/// function at any time with its own version, in which a delayed request can shorten a lease.
pub(crate) const ACQUIRE_FUNCTION: &str = "hasp_acquire_v2";

/// The function that releases a grant. `hasp_release` takes no token.
pub(crate) const RELEASE_FUNCTION: &str = "hasp_release_v2";

/// The statements, with the client's prefix and schema filled in.
#[derive(Debug)]
pub(crate) struct Statements {
    pub(crate) acquire: Statement,
    pub(crate) renew: Statement,
    pub(crate) release: Statement,
    pub(crate) acquire_batch: Statement,
    pub(crate) release_batch: Statement,
    pub(crate) leave: Statement,
    pub(crate) inspect: Statement,
    pub(crate) list: Statement,
    pub(crate) blockers: Statement,
    /// As `blockers`, for all locks whose names begin with `$1`.
    pub(crate) blockers_with_prefix: Statement,
    /// Waits for the requests that write the row of a lock, but not for fences.
    pub(crate) await_writers: Statement,
    pub(crate) end: Statement,
    pub(crate) sweep: Statement,
    pub(crate) oldest: Statement,
    pub(crate) callable: Statement,
    pub(crate) hidden: Statement,
    pub(crate) other_sets: Statement,
    pub(crate) share: ShareStatements,
}

/// The statements for shared locks and permits. All but `holds` call a function, and pass it the table that this
/// client's writers use. The function fails if it would use a different table, as happens after a schema is renamed.
#[derive(Debug)]
pub(crate) struct ShareStatements {
    pub(crate) acquire: Statement,
    /// As `acquire`, but also shortens the queue entries of waiters with a short ttl.
    pub(crate) acquire_short: Statement,
    pub(crate) renew: Statement,
    pub(crate) release: Statement,
    /// These three wait for other requests of the group, and unlock its row before they wait for the disk.
    pub(crate) acquire_busy: Statement,
    pub(crate) renew_busy: Statement,
    pub(crate) release_busy: Statement,
    pub(crate) force: Statement,
    pub(crate) leave: Statement,
    pub(crate) holds: Statement,
}

impl Statements {
    /// The lab rewrites statements with `change`. A rewritten statement is never replaced by its stored function.
    pub(crate) fn new(names: &Names, mut change: impl FnMut(&str) -> String) -> Self {
        // `name` labels the statement in logs. `function` is its stored function for a pooler, if it has one.
        let mut statement = |name: &str, function: Option<&str>, sql: &str| {
            let original = format!("/* hasp {name} */ {sql}");
            let template = change(&original);
            let function = function.filter(|_| template == original);
            Statement::new(names, template, function)
        };
        let blockers = include_str!("../sql/blockers.sql");
        let with_prefix = blockers.replace("l.name = $1", "l.name >= $1 AND starts_with(l.name, $1)");
        let acquire = include_str!("../sql/hold/acquire.sql");
        let shorten = include_str!("../sql/hold/shorten.sql");
        let renew = include_str!("../sql/hold/renew.sql");
        let release = include_str!("../sql/hold/release.sql");
        let turn = include_str!("../sql/hold/turn.sql");
        let flush = include_str!("../sql/hold/flush.sql");
        Self {
            acquire: statement("acquire", Some(ACQUIRE_FUNCTION), include_str!("../sql/acquire.sql")),
            renew: statement("renew", None, include_str!("../sql/renew.sql")),
            release: statement("release", Some(RELEASE_FUNCTION), include_str!("../sql/release.sql")),
            acquire_batch: statement("acquire", None, include_str!("../sql/batch/acquire.sql")),
            release_batch: statement("release", None, include_str!("../sql/batch/release.sql")),
            leave: statement("leave", None, include_str!("../sql/leave.sql")),
            inspect: statement("inspect", None, include_str!("../sql/inspect.sql")),
            list: statement("list", None, include_str!("../sql/list.sql")),
            blockers: statement("blockers", None, blockers),
            blockers_with_prefix: statement("blockers", None, &with_prefix),
            await_writers: statement("blockers", None, "SELECT FROM hasp_lease WHERE name = $1 FOR SHARE"),
            end: statement("end", None, include_str!("../sql/end.sql")),
            sweep: statement("sweep", None, include_str!("../sql/sweep.sql")),
            oldest: statement("oldest", None, include_str!("../sql/oldest.sql")),
            hidden: statement("hidden", None, include_str!("../sql/hidden.sql")),
            other_sets: statement("other sets", None, include_str!("../sql/other_sets.sql")).into_script(),
            callable: statement("callable", None, include_str!("../sql/callable.sql")),
            share: ShareStatements {
                acquire: statement("acquire", None, acquire),
                acquire_short: statement("acquire", None, &[acquire, shorten].join(";")).into_script(),
                renew: statement("renew", None, renew),
                release: statement("release", None, release),
                acquire_busy: statement("acquire", None, &[turn, acquire, shorten, flush].join(";")).into_script(),
                renew_busy: statement("renew", None, &[renew, flush].join(";")).into_script(),
                release_busy: statement("release", None, &[turn, release, flush].join(";")).into_script(),
                force: statement("release", None, include_str!("../sql/hold/force.sql")),
                leave: statement("leave", None, "SELECT * FROM hasp_share_leave('hasp_lease'::regclass, $1, $2)"),
                holds: statement("holds", None, include_str!("../sql/share/holds.sql")),
            },
        }
    }
}
