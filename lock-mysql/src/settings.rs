//! The settings that each login sets and reads, so that none of them lets two clients hold a lock unnoticed.

use std::collections::HashMap;

use futures_util::TryStreamExt;
use lock_core::ErrorKind::{self, Rejected, Unavailable};
use sqlx::mysql::MySqlRow;
use sqlx::{Executor, MySqlConnection, Row};

use crate::error::{Cause, Failure};

/// Undoes what the server's defaults and `init_connect` may have done to the session:
///
/// - Without `autocommit`, or in an open transaction, a grant would vanish with its connection.
/// - Without strict mode, the server would cut values that are too long.
/// - A fixed `timestamp` would stop the clock.
/// - By default, a statement waits for a row for 50 s, and for a backup for at least a day.
/// - Above `READ COMMITTED`, a statement also locks the gaps between rows, and so delays other keys.
const SESSION: &str = "\
    SET NAMES utf8mb4, sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION', autocommit = 1, timestamp = DEFAULT,
        innodb_lock_wait_timeout = 1, lock_wait_timeout = 1, sql_select_limit = 18446744073709551615,
        sql_quote_show_create = 1;
    COMMIT AND NO CHAIN NO RELEASE;
    SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED";

/// Each row has a name and a value. A server leaves out the names that it does not know.
const VARIABLES: &str = "\
    SHOW VARIABLES WHERE Variable_name IN ('version', 'read_only', 'innodb_read_only', 'log_bin', 'binlog_format',
        'sync_binlog', 'innodb_flush_log_at_trx_commit', 'wsrep_on', 'group_replication_single_primary_mode',
        'group_replication_group_name', 'gtid_slave_pos');
    SHOW GLOBAL STATUS WHERE Variable_name IN ('Slaves_running', 'Slave_heartbeat_period',
        'Rpl_semi_sync_master_status', 'Rpl_semi_sync_source_status')";

/// What a login has found out about the server and the table.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    variables: HashMap<String, String>,
    role: Role,
    /// A statement that returns no row while the server has no source, if this user has one.
    pub(crate) sources_query: Option<&'static str>,
    /// The table's `CREATE TABLE`, or why it cannot be read.
    table: Option<Result<String, Failure>>,
}

/// Whether a server applies the changes of another one, its *source*.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// It has no source.
    Primary,
    /// It does.
    Replica,
    /// It has had a source, but does not follow it now. It may have been promoted.
    StoppedReplica,
    /// It is set up for Group Replication, but is not online in its group.
    OutsideGroup,
    /// This user may not ask.
    #[default]
    Hidden,
}

impl Settings {
    /// Prepares the session of a new connection, and reads the settings.
    pub(crate) async fn read(connection: &mut MySqlConnection, table: &str) -> Result<Self, Failure> {
        let mut settings = Self::default();
        let sql = format!("{SESSION}; {VARIABLES}; SHOW CREATE TABLE {table}");
        let mut rows = connection.fetch(sql.as_str());
        let end = loop {
            match rows.try_next().await {
                Ok(Some(row)) => settings.variables.insert(row.try_get_unchecked(0)?, row.try_get_unchecked(1)?),
                Ok(None) => break Ok(()),
                Err(error) => break Err(Failure::from(error)),
            };
        };
        drop(rows);
        settings.table = match end {
            Ok(()) => settings.variables.remove(table).map(Ok),
            Err(failure) if failure.is_broken() || settings.variables.is_empty() => return Err(failure),
            Err(failure) => Some(Err(failure)),
        };
        (settings.role, settings.sources_query) = role(connection, &settings).await?;
        Ok(settings)
    }

    /// The value of a variable that the login has read.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    /// Whether the server applies the changes of another one.
    #[must_use]
    pub const fn role(&self) -> Role {
        self.role
    }

    /// The setting with which a crash can undo a commit, and its value.
    #[must_use]
    pub fn lossy_setting(&self) -> Option<String> {
        let unless = |name: &str, safe: &[&str]| {
            let value = self.get(name).unwrap_or_default();
            (!safe.contains(&value)).then(|| format!("{name}={value}"))
        };
        // After a crash, the server rolls back what its binary log lacks.
        let binary_log = unless("sync_binlog", &["1"]).filter(|_| self.is_on("log_bin"));
        unless("innodb_flush_log_at_trx_commit", &["1", "3"]).or(binary_log)
    }

    /// Whether a variable is there, and is not off.
    #[must_use]
    pub fn is_on(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value != "OFF")
    }

    /// Whether a MariaDB shows any user that it has followed a source. Both signs stay when the source is removed.
    fn has_had_source(&self) -> bool {
        let has_applied_changes = self.get("gtid_slave_pos").is_some_and(|position| !position.is_empty());
        // This shows only a source without a name.
        let has_heartbeat = self.get("Slave_heartbeat_period").is_some_and(|period| period != "0.000");
        has_applied_changes || has_heartbeat
    }

    /// What may let two clients hold a lock, although the locks accept the server.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let lossy = self.lossy_setting().map(|setting| {
            format!("has {setting}, so after a crash it may grant a lock that is still held; set this to 1")
        });
        let hidden = (self.role == Role::Hidden).then_some(
            "does not tell this user whether it is a replica, whose source would grant the same locks; run GRANT \
             REPLICATION CLIENT ON *.* TO this user, or on MariaDB GRANT REPLICA MONITOR",
        );
        lossy.into_iter().chain(hidden.map(str::to_owned)).collect()
    }

    /// Why the locks refuse this server, and what to do about it.
    #[must_use]
    pub fn refusal(&self) -> Option<(String, String)> {
        let (_, problem, advice) = self.check_server().err()?.cause.diagnose();
        Some((problem, advice.to_string()))
    }

    /// Refuses a server on which two clients could hold a lock.
    pub(crate) fn check_server(&self) -> Result<(), Failure> {
        const ONE_WRITER: &str = "keep the locks on a MySQL or MariaDB server that is the only writer of its data";

        let version = self.get("version").unwrap_or_default().to_lowercase();
        if let Some(other) = ["TiDB", "Vitess"].iter().find(|name| version.contains(&name.to_lowercase())) {
            return refuse(Rejected, &format!("is {other}, which locks rows in another way"), ONE_WRITER);
        }
        if self.is_on("wsrep_on") {
            return refuse(Rejected, "is a node of Galera (wsrep_on), which has several writers", ONE_WRITER);
        }
        if self.get("group_replication_single_primary_mode") == Some("OFF") {
            return refuse(Rejected, "has Group Replication with several primaries", ONE_WRITER);
        }
        if self.is_on("read_only") || self.is_on("innodb_read_only") {
            return Err(Cause::ReadOnly.into());
        }
        match self.role {
            Role::Primary | Role::Hidden => {}
            Role::Replica => {
                let advice = "connect to the primary; if this is the primary, stop its replication from other servers";
                return refuse(Unavailable, "is a writable replica, so its source may grant the same locks", advice);
            }
            Role::StoppedReplica => {
                let advice = "connect to the primary; if this server was promoted, run RESET REPLICA ALL, or for a \
                              named source on MariaDB RESET REPLICA 'NAME' ALL";
                return refuse(Unavailable, "is a stopped replica, so its source may grant the same locks", advice);
            }
            Role::OutsideGroup => {
                let advice = "connect to the primary, or run START GROUP_REPLICATION; if the group no longer exists, \
                              run UNINSTALL PLUGIN group_replication";
                return refuse(Unavailable, "is outside its replication group, which may grant the same locks", advice);
            }
        }
        if self.is_on("log_bin") && self.get("binlog_format") == Some("STATEMENT") {
            let problem = "has binlog_format=STATEMENT, so its replicas would decide again who gets a lock";
            return refuse(Rejected, problem, "set binlog_format to ROW or MIXED");
        }
        Ok(())
    }

    /// Refuses a table that is missing, or that somebody has defined differently.
    pub(crate) fn check_table(&self) -> Result<(), Failure> {
        const ADVICE: &str = "stop the clients, drop the table and migrate again, or use another prefix";

        let definition = self.table.clone().unwrap_or_else(|| Err(Cause::NoTable.into()))?;
        let has = |part| definition.contains(part);
        let flaw = if !definition.lines().any(|line| line.starts_with(')') && line.contains(" ENGINE=InnoDB")) {
            "its engine is not InnoDB"
        } else if !has("`name` varbinary(512) ") {
            "`name` is not VARBINARY(512), so different keys may count as equal"
        } else if !has("PRIMARY KEY (`name`)") || definition.lines().any(lets_names_collide) {
            "`name` is not its only unique key"
        } else if has("AUTO_INCREMENT") {
            "a column with AUTO_INCREMENT would replace the fencing token in the reply"
        } else {
            return Ok(());
        };
        refuse(Rejected, &format!("has a table of the locks that is unsafe: {flaw}"), ADVICE)
    }
}

/// Whether this line of `CREATE TABLE` is a unique key that two different locks can violate. One with the whole `name`
/// is harmless, so a later version can add it.
fn lets_names_collide(line: &str) -> bool {
    if !line.contains("UNIQUE KEY") {
        return false;
    }
    let Some((_, rest)) = line.split_once('(') else { return true };
    let Some((columns, _)) = rest.split_once(')') else { return true };
    let has_prefix_or_expression = columns.contains('(');
    has_prefix_or_expression || !columns.split(',').any(|column| column == "`name`")
}

/// Asks the server whether it has a source. That needs a permission, without which only MariaDB tells a little. Also
/// returns the statement that asks again.
async fn role(connection: &mut MySqlConnection, settings: &Settings) -> Result<(Role, Option<&'static str>), Failure> {
    // With `GLOBAL`, the server would add up the counters of all sessions.
    const RUNNING_SOURCES: &str = "SHOW STATUS WHERE Variable_name = 'Slaves_running' AND Value <> '0'";

    if is_outside_group(connection, settings).await? {
        return Ok((Role::OutsideGroup, None));
    }
    let running_sources = settings.get("Slaves_running");
    let (sql, prefix) = match running_sources {
        Some(_) => ("SHOW ALL SLAVES STATUS", "Slave"),
        None => ("SHOW REPLICA STATUS", "Replica"),
    };
    // An error stops only one of the two threads. A stray write on the replica is the usual cause.
    let is_stopped = |source: &MySqlRow| {
        let is = |column: &str, value| source.try_get_unchecked::<&str, _>(column).is_ok_and(|found| found == value);
        is(&format!("{prefix}_IO_Running"), "No") && is(&format!("{prefix}_SQL_Running"), "No")
    };
    match connection.fetch_all(sql).await.map_err(Failure::from) {
        Ok(sources) if sources.is_empty() => Ok((Role::Primary, Some(sql))),
        Ok(sources) if sources.iter().all(is_stopped) => Ok((Role::StoppedReplica, None)),
        Ok(_) => Ok((Role::Replica, None)),
        Err(failure) if failure.is_broken() => Err(failure),
        Err(_refused) => Ok(match running_sources {
            Some("0") if settings.has_had_source() => (Role::Hidden, Some(RUNNING_SOURCES)),
            Some("0") => (Role::Primary, Some(RUNNING_SOURCES)),
            Some(_) => (Role::Replica, None),
            None => (Role::Hidden, None),
        }),
    }
}

/// A member that restarts without joining its group is writable, and shows no source.
async fn is_outside_group(connection: &mut MySqlConnection, settings: &Settings) -> Result<bool, Failure> {
    /// `ER_CANT_INITIALIZE_UDF`
    const NOT_ONLINE: u16 = 1123;

    if settings.get("group_replication_group_name").is_none_or(str::is_empty) {
        return Ok(false);
    }
    // This function works only on a member that is online. Unlike the list of members, it needs no permission.
    match connection.execute("SELECT group_replication_get_communication_protocol()").await.map_err(Failure::from) {
        Err(failure) if failure.is_broken() => Err(failure),
        answer => Ok(answer.is_err_and(|failure| failure.number() == Some(NOT_ONLINE))),
    }
}

fn refuse(kind: ErrorKind, problem: &str, advice: &'static str) -> Result<(), Failure> {
    Err(Cause::Unsafe { kind, problem: problem.to_owned(), advice }.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The private servers of the tests can be neither.
    #[test]
    fn clusters_with_several_writers_are_refused_by_name() {
        let problem = |name: &str, value: &str| {
            let settings = Settings { variables: [(name.into(), value.into())].into(), ..Settings::default() };
            settings.check_server().err().map(|failure| failure.explain("db", "connect").to_string())
        };
        assert!(problem("wsrep_on", "ON").unwrap().contains("Galera"));
        assert!(problem("group_replication_single_primary_mode", "OFF").unwrap().contains("several primaries"));
        assert!(problem("version", "8.0.11-TiDB-v8.5.0").unwrap().contains("TiDB"));
        assert!(problem("version", "8.0.40-Vitess").unwrap().contains("Vitess"));
        assert_eq!(problem("wsrep_on", "OFF"), None);
        assert_eq!(problem("group_replication_single_primary_mode", "ON"), None);
    }

    #[test]
    fn a_server_that_may_be_a_replica_is_refused_unless_its_role_is_hidden() {
        let settings = |role| {
            let variables = [("innodb_flush_log_at_trx_commit".into(), "1".into())].into();
            Settings { variables, role, ..Settings::default() }
        };
        for (role, warnings) in [(Role::Primary, 0), (Role::Hidden, 1)] {
            assert_eq!((settings(role).refusal(), settings(role).warnings().len()), (None, warnings));
        }
        for (role, statement) in
            [(Role::StoppedReplica, "RESET REPLICA ALL"), (Role::OutsideGroup, "START GROUP_REPLICATION")]
        {
            assert!(settings(role).refusal().is_some_and(|(_, advice)| advice.contains(statement)), "{role:?}");
        }
    }
}
