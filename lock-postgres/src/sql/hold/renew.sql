-- $1 to $5 as for a writer, $6 how long to wait for the row of the group, in milliseconds
--
-- A hold with a mark of `force.sql` is given the token 0, which no group has.
WITH wanted AS MATERIALIZED (
    SELECT concat(key, chr(2), id, '.', token) AS name, token, place
    FROM unnest($1, $2, $5) WITH ORDINALITY AS w (key, id, token, place)
)
SELECT * FROM hasp_share_renew('hasp_lease'::regclass, $1, $2, $3, $4, ARRAY(
    SELECT CASE WHEN mark.name IS NULL THEN wanted.token ELSE 0 END
    FROM wanted LEFT JOIN hasp_lease mark USING (name) ORDER BY place
), $6)
