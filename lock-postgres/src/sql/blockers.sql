-- $1 name
--
-- Finds the transactions that have locked the row of a lock whose lease has ended, so that nobody can get it. The row's
-- xmax is the id of one such transaction, or of a group of them (a multixact). SQL cannot tell which, so both are tried.
--
-- A transaction is stalled if it waits for its client inside a statement, where the idle timeout does not apply, and
-- the lease has been over for a second. Only its own role, and members of pg_read_all_stats, can see this state.
--
-- A transaction is pending if only the server keeps it from ending: it waits for a replica, or it writes to the table.
-- A writing transaction no longer counts as pending if it is over a second old and waits for its client.
WITH ended AS MATERIALIZED (
    SELECT l.name, l.claim, l.label, l.token, l.tableoid AS table_id, l.xmax AS marker,
        -- A released group keeps the end of its longest hold, which may be that of another client.
        least(l.expires_at, CASE WHEN l.label = 'shared' THEN l.released_at END) AS expires_at
    FROM hasp_lease l
    WHERE l.name = $1 AND (l.released_at IS NOT NULL OR l.expires_at <= clock_timestamp()) AND l.xmax <> '0'
), lockers AS (
    SELECT ended.*, marker AS xid FROM ended
    UNION ALL
    SELECT ended.*, member.xid FROM ended JOIN pg_class c ON c.oid = table_id,
        pg_get_multixact_members(CASE WHEN mxid_age(marker) BETWEEN 1 AND mxid_age(c.relminmxid) THEN marker END) member
), locks AS MATERIALIZED (
    SELECT * FROM pg_locks WHERE granted AND EXISTS (SELECT FROM ended)
)
SELECT l.name, l.claim, l.label, l.token, l.xid::text, running.pid, prepared.gid, a.usename::text, a.application_name,
    to_char(a.xact_start AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS') AS since,
    coalesce(a.state = 'active' AND a.wait_event_type = 'Client'
        AND greatest(l.expires_at, a.query_start) < clock_timestamp() - interval '1 second', false) AS is_stalled,
    a.wait_event IS NOT DISTINCT FROM 'SyncRep' OR writes AND running.pid IS NOT NULL AND NOT coalesce(
        a.wait_event_type = 'Client' AND a.xact_start < clock_timestamp() - interval '1 second', false
    ) AS is_pending
FROM lockers l
JOIN locks running ON running.transactionid = l.xid AND running.mode = 'ExclusiveLock'
JOIN LATERAL (
    SELECT bool_or(mode = 'RowExclusiveLock') AS writes FROM locks
    WHERE virtualtransaction = running.virtualtransaction AND relation = l.table_id
        AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
    HAVING count(*) > 0
) AS in_our_table ON true
LEFT JOIN pg_stat_activity a ON a.pid = running.pid
LEFT JOIN pg_prepared_xacts prepared ON prepared.transaction = l.xid
ORDER BY l.name, a.xact_start
