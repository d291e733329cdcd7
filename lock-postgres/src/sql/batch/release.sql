-- $1 names, $2 claims, $3 tokens
--
-- Releases each lock whose row has the claim and the token, and for which nobody waits. It answers whether the lease
-- had not ended yet. The other claims get no answer. It waits for no row.
WITH held AS MATERIALIZED (
    SELECT w.name, w.claim
    FROM unnest($1, $2, $3) AS w (name, claim, token), LATERAL (
        SELECT FROM hasp_lease WHERE name = w.name AND claim = w.claim AND token = w.token FOR NO KEY UPDATE SKIP LOCKED
    ) AS locked
    WHERE (SELECT true FROM hasp_waiter WHERE name = w.name AND until > clock_timestamp() LIMIT 1) IS NULL
)
UPDATE hasp_lease l
SET claim = NULL, released_at = clock_timestamp()
FROM held
WHERE l.name = held.name
RETURNING l.name, held.claim, l.expires_at > clock_timestamp() AS was_held
