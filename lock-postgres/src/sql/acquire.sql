-- $1 name, $2 claim, $3 ttl in microseconds, $4 label, $5 whether to enter the queue of waiters, $6 its ticket there, or 0
--
-- The answer is `granted`; or `held`, with the rest of the lease; or `locked`, if the lock is free but another
-- transaction has locked its row; or no row, if the row was made or swept at the same moment.
--
-- `free` locks the row first, and everything that depends on the time reads the clock after that. FOR UPDATE conflicts
-- with the FOR KEY SHARE of a fence; FOR NO KEY UPDATE would not.
WITH ahead AS MATERIALIZED (
    -- A writer that can wait leaves a free lock to an earlier reader or permit. Then the answer is `behind`.
    SELECT FROM hasp_waiter
    WHERE $5 AND name = $1 AND claim >= '~' AND ($6 = 0::bigint OR ticket < $6) AND until > clock_timestamp()
    LIMIT 1
), free AS MATERIALIZED (
    SELECT l.name, l.claim, l.released_at
    FROM hasp_lease l
    WHERE l.name = $1 AND (l.released_at IS NOT NULL OR l.expires_at <= clock_timestamp() OR l.claim = $2)
        AND (NOT EXISTS (SELECT FROM ahead) OR l.claim = $2)
    FOR UPDATE SKIP LOCKED
), taken AS (
    UPDATE hasp_lease l
    SET claim = $2,
        label = $4,
        released_at = NULL,
        token = CASE
            WHEN free.claim = $2 AND free.released_at IS NULL THEN l.token -- a repetition of this claim
            ELSE greatest(l.token + 1, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint)
        END,
        -- A late copy of this request must not shorten a lease that the claim has extended since.
        expires_at = greatest(
            clock_timestamp() + $3 * interval '1 microsecond',
            CASE WHEN free.claim = $2 AND free.released_at IS NULL THEN l.expires_at END
        )
    FROM free
    WHERE l.name = free.name
    RETURNING l.token
), made AS (
    INSERT INTO hasp_lease (name, claim, label, token, expires_at)
    SELECT $1, $2, $4, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint,
        clock_timestamp() + $3 * interval '1 microsecond'
    WHERE NOT EXISTS (SELECT FROM hasp_lease WHERE name = $1)
    ON CONFLICT DO NOTHING
    RETURNING token
), granted AS (
    SELECT token FROM taken UNION ALL SELECT token FROM made
), entered AS (
    INSERT INTO hasp_waiter (name, claim, ticket, until)
    SELECT $1, $2, coalesce(nullif($6, 0), (extract(epoch FROM clock_timestamp()) * 1000000)::bigint),
        clock_timestamp() + least(greatest($3, 2000000), 20000000) * interval '1 microsecond'
    WHERE $5 AND NOT EXISTS (SELECT FROM granted)
    ON CONFLICT (name, claim) DO UPDATE SET until = excluded.until
    RETURNING ticket, xmax = 0 -- only an updated row has an xmax
        AND NOT EXISTS (SELECT FROM hasp_waiter WHERE name = $1 AND claim <> $2 AND until > clock_timestamp()) AS is_first
), left_queue AS (
    DELETE FROM hasp_waiter WHERE $5 AND name = $1 AND claim = $2 AND EXISTS (SELECT FROM granted)
)
SELECT 'granted' AS answer, token, NULL::bigint AS remaining, NULL::bigint AS ticket, false AS is_first FROM granted
UNION ALL
SELECT CASE WHEN l.released_at IS NOT NULL OR l.expires_at <= clock_timestamp()
        THEN coalesce((SELECT 'behind' FROM ahead), 'locked') ELSE 'held' END,
    l.token, (extract(epoch FROM least(
        l.expires_at,
        -- Nothing wakes this waiter if one before it has died, or if a hold of the group ends without a release.
        (SELECT min(until) FROM hasp_waiter
            WHERE name = l.name AND ticket < entered.ticket AND until > clock_timestamp()),
        (SELECT min(expires_at) FROM hasp_lease
            WHERE name > l.name || chr(1) AND name < l.name || chr(2) AND expires_at > clock_timestamp())
    ) - clock_timestamp()) * 1000000)::bigint, entered.ticket, entered.is_first
FROM hasp_lease l LEFT JOIN entered ON true
WHERE l.name = $1 AND NOT EXISTS (SELECT FROM granted)
