-- $1 name, $2 claim, $3 its token, or 0 for any
--
-- A hold with a mark of `force.sql` was not held throughout.
SELECT was_held
    AND NOT EXISTS (SELECT FROM hasp_lease WHERE name = (SELECT concat($1, chr(2), $2, '.', $3))) AS was_held
FROM hasp_share_release('hasp_lease'::regclass, $1, ARRAY[$2], $3)
