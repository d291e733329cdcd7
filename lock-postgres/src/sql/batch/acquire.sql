-- $1 names, $2 claims, $3 ttls in microseconds, $4 labels
--
-- Grants each lock that is new or released, and for which nobody waits. The other claims get no answer.
--
-- Only an INSERT can wait, for a transaction that creates the same row. All batches insert in the order of the names,
-- and lock other rows only afterwards. So two of them never wait for each other. The wait is short, because it delays
-- all locks of the batch.
WITH wanted AS MATERIALIZED (
    SELECT name, claim, ttl * interval '1 microsecond' AS ttl, label
    FROM unnest($1, $2, $3, $4) AS w (name, claim, ttl, label), set_config('lock_timeout', '50', true)
    WHERE (SELECT true FROM hasp_waiter WHERE name = w.name AND until > clock_timestamp() LIMIT 1) IS NULL
), made AS (
    INSERT INTO hasp_lease (name, claim, label, token, expires_at)
    SELECT name, claim, label, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint, clock_timestamp() + ttl
    FROM wanted
    WHERE (SELECT true FROM hasp_lease WHERE name = wanted.name) IS NULL
    ORDER BY name COLLATE "C"
    ON CONFLICT DO NOTHING
    RETURNING name, claim, token
), free AS MATERIALIZED (
    SELECT wanted.*
    FROM wanted, LATERAL (
        SELECT FROM hasp_lease WHERE name = wanted.name AND released_at IS NOT NULL FOR UPDATE SKIP LOCKED
    ) AS locked
    WHERE (SELECT count(*) FROM made) < cardinality($1) -- This runs the INSERT first.
), taken AS (
    UPDATE hasp_lease l
    SET claim = free.claim,
        label = free.label,
        released_at = NULL,
        token = greatest(l.token + 1, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint),
        expires_at = clock_timestamp() + free.ttl
    FROM free
    WHERE l.name = free.name
    RETURNING l.name, l.claim, l.token
)
SELECT 'granted' AS answer, * FROM (TABLE made UNION ALL TABLE taken) AS granted
