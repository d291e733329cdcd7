-- $1 name, $2 claim
--
-- The claim leaves the queue of waiters. If it was not there any more, a release has woken it. Then it passes the
-- message on, unless the lock is held.
WITH left_queue AS (
    DELETE FROM hasp_waiter WHERE name = $1 AND claim = $2 RETURNING name
), next AS MATERIALIZED (
    SELECT name, claim FROM hasp_waiter
    WHERE name = $1 AND claim <> $2 AND until > clock_timestamp() AND NOT EXISTS (SELECT FROM left_queue)
        AND NOT EXISTS (
            SELECT FROM hasp_lease WHERE name = $1 AND released_at IS NULL AND expires_at > clock_timestamp()
        )
    ORDER BY ticket LIMIT 1
    FOR UPDATE SKIP LOCKED
), kept AS (
    -- A reader or a permit stays for a moment, as in `release.sql`.
    UPDATE hasp_waiter w SET until = least(until, clock_timestamp() + interval '700 ms')
    FROM next WHERE w.name = next.name AND w.claim = next.claim AND next.claim >= '~'
    RETURNING pg_notify('hasp_waiter', w.claim || ' ' || w.name) IS NULL AS sent
), woken AS (
    DELETE FROM hasp_waiter w USING next WHERE w.name = next.name AND w.claim = next.claim AND next.claim < '~'
    RETURNING pg_notify('hasp_waiter', w.claim || ' ' || w.name) IS NULL AS sent
)
SELECT count(sent) AS woken FROM woken
