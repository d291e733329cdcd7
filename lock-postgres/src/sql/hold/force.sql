-- $1 name, $2 claims, $3 the token of their group
--
-- Ends these holds, and leaves a mark for each. A mark is a released row, which no sweep deletes before the hold's end.
WITH marks AS (
    INSERT INTO hasp_lease (name, token, expires_at, released_at)
    SELECT concat($1, chr(2), claim, '.', $3), token, expires_at, expires_at FROM hasp_lease
    WHERE name = ANY (ARRAY(SELECT $1 || chr(1) || unnest($2)))
    ON CONFLICT DO NOTHING
)
SELECT * FROM hasp_share_release('hasp_lease'::regclass, $1, $2, $3)
