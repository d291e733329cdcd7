-- $1 name, $2 claim, $3 its token, or 0 for any
--
-- Answers whether the lease had not ended yet, or no row if the claim holds nothing. The row stays, so that the next
-- token is greater. The first waiter leaves the queue and gets a message. The message also names the second waiter, which
-- tries a little later in case the first one has stopped.
WITH released AS (
    UPDATE hasp_lease
    SET claim = NULL, released_at = clock_timestamp()
    WHERE name = $1 AND $3 IN (0, token) AND claim = $2
    RETURNING expires_at > clock_timestamp() AS was_held
), next AS MATERIALIZED (
    SELECT name, claim FROM hasp_waiter
    WHERE name = $1 AND until > clock_timestamp() AND EXISTS (SELECT FROM released)
    ORDER BY ticket LIMIT 1
    FOR UPDATE SKIP LOCKED
), kept AS (
    -- A reader or a permit stays for a moment, as in `share/wake.sql`, or the next writer would overtake it.
    UPDATE hasp_waiter w SET until = least(until, clock_timestamp() + interval '700 ms')
    FROM next WHERE w.name = next.name AND w.claim = next.claim AND next.claim >= '~'
), gone AS (
    DELETE FROM hasp_waiter w USING next WHERE w.name = next.name AND w.claim = next.claim
        AND next.claim < '~' RETURNING w.claim
), woken AS (
    -- An entry is locked if its waiter tries at this moment. That attempt does not see the release, so wake it too.
    SELECT pg_notify('hasp_waiter', string_agg(claim, ',' ORDER BY ticket) || ' ' || $1) IS NULL AS sent
    FROM (
        SELECT claim, 0 AS ticket FROM gone
        UNION ALL
        SELECT claim, ticket FROM hasp_waiter
        WHERE name = $1 AND until > clock_timestamp() AND EXISTS (SELECT FROM released)
            AND claim NOT IN (SELECT claim FROM gone)
        ORDER BY ticket LIMIT 2
    ) AS first_two
    HAVING count(*) > 0
)
-- Without the count, the server would not run `woken`.
SELECT was_held, (SELECT count(sent) FROM woken) AS woken FROM released
