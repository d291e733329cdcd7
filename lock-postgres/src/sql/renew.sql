-- $1 names, $2 claims, $3 ttls in microseconds, $4 which renewals are the last ones, $5 tokens
--
-- Answers `renewed`, or `locked` if another transaction has locked the row. A claim without an answer holds nothing.
--
-- SKIP LOCKED, because two batches that wait for each other's rows would be a deadlock.
WITH wanted AS MATERIALIZED (
    SELECT name, claim, ttl * interval '1 microsecond' AS ttl, is_last, token
    FROM unnest($1, $2, $3, $4, $5) AS w (name, claim, ttl, is_last, token)
), held AS MATERIALIZED (
    SELECT l.name, l.claim, l.expires_at, wanted.ttl, wanted.is_last
    FROM wanted JOIN hasp_lease l ON l.name = wanted.name AND l.claim = wanted.claim AND l.token = wanted.token
    FOR NO KEY UPDATE OF l SKIP LOCKED
), renewed AS (
    UPDATE hasp_lease l
    SET expires_at = CASE
        WHEN held.is_last THEN clock_timestamp() + held.ttl
        ELSE greatest(l.expires_at, clock_timestamp() + held.ttl)
    END
    FROM held
    WHERE l.name = held.name AND held.expires_at > clock_timestamp()
    RETURNING l.claim
)
SELECT claim, 'renewed' AS answer FROM renewed
UNION ALL
SELECT l.claim, 'locked'
FROM wanted JOIN hasp_lease l ON l.name = wanted.name AND l.claim = wanted.claim AND l.token = wanted.token
WHERE l.expires_at > clock_timestamp() AND NOT EXISTS (SELECT FROM held WHERE held.claim = l.claim)
