-- $1 name, $2 claim, $3 its token, or 0 for any
--
-- Answers NULL if the claim holds nothing, and with no row if another request has the turn of `turn.sql`. A hold with a
-- mark of `force.sql` was not held throughout.
WITH turn AS MATERIALIZED (
    SELECT $1 AS key WHERE pg_try_advisory_xact_lock(hashtextextended($1, 'hasp_lease'::regclass::oid::bigint))
)
SELECT (
    SELECT was_held AND NOT EXISTS (SELECT FROM hasp_lease WHERE name = (SELECT concat($1, chr(2), $2, '.', $3)))
    FROM hasp_share_release('hasp_lease'::regclass, key, ARRAY[$2], $3)
) AS was_held
FROM turn
