-- $1 the retention in seconds
--
-- Deletes up to 1000 rows of locks that were released longer ago than that, as many whose leases ended that long ago
-- without a release, and waiters that are gone.
--
-- The rows are locked before they are deleted. `DELETE ... WHERE name IN (SELECT ... LIMIT 1000)` would delete a lock
-- that is granted between the two steps. The server can use an index with now(), but not with clock_timestamp().
WITH old AS MATERIALIZED (
    SELECT name FROM hasp_lease
    WHERE released_at < now() - $1 * interval '1 second'
    ORDER BY released_at LIMIT 1000
    FOR UPDATE SKIP LOCKED
), ended AS MATERIALIZED (
    -- A token is the time of its grant, so the index finds the locks that were granted before that time.
    SELECT name FROM hasp_lease
    WHERE released_at IS NULL AND token < (extract(epoch FROM now() - $1 * interval '1 second') * 1000000)::bigint
        AND expires_at < now() - $1 * interval '1 second'
    ORDER BY token LIMIT 1000
    FOR UPDATE SKIP LOCKED
), gone AS (
    DELETE FROM hasp_waiter WHERE until < clock_timestamp() - interval '1 minute'
), swept AS (
    DELETE FROM hasp_lease l USING (SELECT name FROM old UNION ALL SELECT name FROM ended) AS o
    WHERE l.name = o.name RETURNING l.name
)
SELECT count(*) AS swept FROM swept
