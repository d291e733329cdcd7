//! The checks of PostgreSQL.

mod replication;

use std::time::Duration;

use lock_any::store::postgres::Postgres;
use lock_postgres::cli::{Row, Session};
use sqlx::Error;
use tokio::time::timeout;
use tracing::instrument::WithSubscriber as _;
use tracing::subscriber::NoSubscriber;

use super::clock::{self, unix_ms};
use super::finding::{Finding, Strategy};
use crate::duration;
use crate::failure::for_users;

/// The checks that need the server's settings.
const CHECKS: [&str; 6] = ["version", "topology", "persistence", "replication", "clock", "tables"];

/// PostgreSQL 14, as `server_version_num` writes it.
const MIN_VERSION: i64 = 140_000;

const MEGABYTE: i64 = 1 << 20;

/// A table of locks that is larger than this deserves a note.
const LARGE: i64 = 256 * MEGABYTE;

/// A transaction that is open for longer than this makes the table grow noticeably.
const OLD: Duration = Duration::from_secs(3600);

/// The strategies that can use PostgreSQL.
pub(super) const STRATEGIES: &[Strategy] = &[Strategy {
    name: "postgres-lease",
    special: "fencing tokens grow, unless the server loses its data and its clock goes back",
}];

/// Every user may read these settings, and the names of all tables. `twin_tables` are the tables of locks that have the
/// same name in several schemas.
///
/// Only a stream that replays the WAL can be promoted. A logical consumer has a database, and a backup replays nothing.
/// Without `pg_read_all_stats` a user sees neither `state` nor `replay_lsn`, so only its name gives a backup away.
const SETTINGS: &str = "WITH streams AS (
        SELECT pid, r.application_name AS name, a.datid IS NULL AND CASE WHEN r.state IS NULL
            THEN r.application_name !~ '^(pg_basebackup|pg_receivewal|barman_receive_wal|barman_streaming_backup)$'
            ELSE r.replay_lsn IS NOT NULL END AS is_standby
        FROM pg_stat_replication r JOIN pg_stat_activity a USING (pid)
    )
    SELECT current_setting('server_version') AS version,
    current_setting('server_version_num')::bigint AS version_number,
    pg_is_in_recovery() AS is_replica,
    current_setting('fsync')::boolean AS waits_for_disk,
    (SELECT count(*) FROM streams WHERE is_standby) AS replicas,
    (SELECT coalesce(string_agg(name, chr(10)), '') FROM streams WHERE is_standby) AS replica_names,
    (SELECT coalesce(string_agg(name, chr(10)), '') FROM streams WHERE NOT is_standby) AS other_names,
    EXISTS (SELECT FROM pg_replication_slots LEFT JOIN streams ON pid = active_pid
        WHERE slot_type = 'physical' AND is_standby IS NOT FALSE) AS has_slots,
    current_setting('synchronous_standby_names') AS standby_names,
    (extract(epoch FROM current_setting('wal_sender_timeout')::interval) * 1000)::bigint AS sender_timeout,
    (SELECT string_agg(name, ', ' ORDER BY name) FROM (
        SELECT format('%s.%I', l.relnamespace::regnamespace, l.relname) AS name,
            count(*) OVER (PARTITION BY l.relname) AS sets
        FROM pg_class l
        JOIN pg_class i ON i.relnamespace = l.relnamespace AND i.relname = (l.relname || '_released')::name
        WHERE right(l.relname, 6) = '_lease' AND i.relkind = 'i'
    ) AS tables WHERE sets > 1) AS twin_tables,
    (extract(epoch FROM clock_timestamp()) * 1000)::bigint AS clock";

/// The sizes of all tables of locks, and the age of the oldest transaction that this user can see.
const UPKEEP: &str = "SELECT
    coalesce(sum(pg_total_relation_size(l.oid)), 0)::bigint AS bytes,
    coalesce(sum(greatest(l.reltuples, 0)), 0)::bigint AS names,
    (SELECT extract(epoch FROM now() - min(xact_start))::bigint FROM pg_stat_activity
        WHERE backend_type = 'client backend' AND datname = current_database()
            AND (backend_xmin IS NOT NULL OR backend_xid IS NOT NULL)) AS oldest,
    pg_has_role('pg_read_all_stats', 'USAGE') AS sees_all
    FROM pg_class l
    JOIN pg_class i ON i.relnamespace = l.relnamespace AND i.relname = (l.relname || '_released')::name
    WHERE right(l.relname, 6) = '_lease' AND i.relkind = 'i'";

pub(super) async fn check(store: &Postgres) -> Vec<Finding> {
    let options = &store.options;
    let limit = options.connect_limit;
    // Only this connection logs its warnings. They are about the URL and the environment, which no finding covers.
    let connected = Session::connect(&store.url(), options).await;
    let (settings, upkeep) = match connected.map_err(|error| for_users(&error)) {
        Ok(mut connection) => {
            // This query comes first, because the first answer through a pooler may wait for a login. In the query for
            // the settings, that delay would look like a wrong clock.
            let upkeep = within(limit, check_upkeep(&mut connection)).await;
            (within(limit, check_settings(&mut connection, store)).await, upkeep)
        }
        Err(why) => (Err(why.clone()), Err(why)),
    };
    let migration = match &settings {
        Ok(_) => check_migration(store).await,
        Err(why) => Finding::unchecked("migration", why),
    };
    let unchecked = |checks: &[&'static str], why| checks.iter().map(|check| Finding::unchecked(check, &why)).collect();
    let mut findings: Vec<_> = settings.unwrap_or_else(|why| unchecked(&CHECKS, why));
    findings.extend(upkeep.unwrap_or_else(|why| unchecked(&["size", "transactions"], why)));
    findings.push(migration);
    findings.push(wake_up(options.pooler));
    findings
}

/// Only a note, because this client is safe without the migration: a request that needs it fails.
async fn check_migration(store: &Postgres) -> Finding {
    match store.outdated().with_subscriber(NoSubscriber::new()).await {
        Ok(due) if due.is_empty() => Finding::ok("migration", "done", "the tables and functions are up to date"),
        Ok(due) => {
            let others = if due.len() > 1 { format!(" and {} more are", due.len() - 1) } else { " is".to_owned() };
            Finding::note("migration", "due", format!("{}{others} missing or out of date", due[0]))
                .fix("run `hasp migrate` as the owner of the tables")
        }
        Err(error) => Finding::unchecked("migration", for_users(&error)),
    }
}

async fn within<T>(limit: Duration, request: impl Future<Output = Result<T, Error>>) -> Result<T, String> {
    let answer = timeout(limit, request).await.map_err(|_elapsed| format!("no answer within {limit:?}"))?;
    answer.map_err(|error| error.to_string())
}

async fn check_settings(connection: &mut Session, store: &Postgres) -> Result<Vec<Finding>, Error> {
    let asked = unix_ms();
    let settings = connection.fetch_one(SETTINGS).await?;
    findings(&settings, (asked + unix_ms()) / 2, store)
}

async fn check_upkeep(connection: &mut Session) -> Result<Vec<Finding>, Error> {
    let row = connection.fetch_one(UPKEEP).await?;
    let oldest = row.try_get::<Option<i64>, _>("oldest")?.and_then(|seconds| u64::try_from(seconds).ok());
    let oldest = Duration::from_secs(oldest.unwrap_or(0));
    Ok(vec![size(row.try_get("bytes")?, row.try_get("names")?), transactions(oldest, row.try_get("sees_all")?)])
}

fn size(bytes: i64, names: i64) -> Finding {
    let found = format!("{} MB for about {names} names", bytes / MEGABYTE);
    let meaning = "the table keeps a row for each name that was used within the retention";
    if bytes < LARGE {
        return Finding::ok("size", found, meaning);
    }
    Finding::note("size", found, format!("{meaning}, and a full disk stops all locks"))
        .fix("give the clients a shorter retention, such as ?retention=1h, or use fewer names")
}

fn transactions(oldest: Duration, sees_all: bool) -> Finding {
    if oldest >= OLD {
        let meaning = "while it is open, the table of the locks grows with each renewal, and requests get slower";
        let found = format!("one is open for {}", duration::rounded(oldest));
        return Finding::note("transactions", found, meaning).fix("find it in pg_stat_activity, and end it");
    }
    if !sees_all {
        return Finding::unchecked("transactions", "this user cannot see the transactions of other users")
            .fix("grant it pg_read_all_stats");
    }
    Finding::ok("transactions", "none is old", "no session of this database has kept old versions of rows for an hour")
}

fn findings(settings: &Row, now: i64, store: &Postgres) -> Result<Vec<Finding>, Error> {
    let version: String = settings.try_get("version")?;
    let is_old = settings.try_get::<i64, _>("version_number")? < MIN_VERSION;
    let is_replica = settings.try_get("is_replica")?;
    let mut findings = vec![
        match is_old {
            true => Finding::danger("version", version, "locks need 14 or newer").fix("upgrade the server"),
            false => Finding::ok("version", version, "locks need 14 or newer"),
        },
        match is_replica {
            true => Finding::danger("topology", "replica", "this server is a replica, and refuses locks")
                .fix("name the address that always belongs to the primary"),
            false => Finding::ok("topology", "primary", "while it is down, no lock can be acquired or renewed"),
        },
        persistence(settings.try_get("waits_for_disk")?),
    ];
    findings.extend(replication::check(settings, store)?);
    findings.push(clock::check(settings.try_get::<i64, _>("clock")? - now));
    findings.extend(settings.try_get::<Option<String>, _>("twin_tables")?.map(twin_tables));
    Ok(findings)
}

/// Only a note, because each tenant or service may have its own locks on purpose.
fn twin_tables(names: String) -> Finding {
    let meaning = "several schemas have tables of locks, and clients of different tables do not exclude each other";
    let finding = Finding::note("tables", names, meaning).unless("its clients use different schemas");
    finding.fix("give all clients of a lock the same ?schema=NAME")
}

/// `synchronous_commit` does not matter, because the client sets it for its own statements.
fn persistence(waits_for_disk: bool) -> Finding {
    if waits_for_disk {
        return Finding::ok("persistence", "fsync", "the server waits for its disk before it confirms a write");
    }
    let meaning = "after a power failure the server may have lost any of its data, also locks that are held";
    let finding = Finding::danger("persistence", "no fsync", meaning).unless("a power failure loses it");
    finding.fix("set fsync on")
}

fn wake_up(has_pooler: bool) -> Finding {
    if has_pooler {
        let meaning = "a pooler delivers no messages, so waiters poll, and get a free lock a little later";
        return Finding::note("wake-up", "by polling", meaning).fix("name the server itself, without the pooler");
    }
    Finding::ok("wake-up", "by messages", "the URL has no pooler=true, so waiters listen for releases")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::Level;

    #[test]
    fn a_large_table_and_an_old_transaction_get_a_note() {
        assert_eq!([size(LARGE - 1, 1).level, size(LARGE, 1).level], [Level::Ok, Level::Note]);
        let old = transactions(OLD, false);
        assert_eq!((old.level, old.checked, &*old.found), (Level::Note, true, "one is open for 1h"));
        assert_eq!(transactions(OLD / 2, true).level, Level::Ok);
    }
}
