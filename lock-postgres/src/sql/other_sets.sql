-- $1 whether PGOPTIONS sets the search_path
--
-- Answers with a row for each other set of tables that this user could use, if the search_path leads away from `public`
-- for a reason that the URL does not show. Another client with the same URL may then use that set.
WITH sets AS (
    SELECT nspname, pg_table_is_visible(c.oid) AS is_found,
        has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'UPDATE') AS is_usable
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE relname = 'hasp_lease' AND relpersistence <> 't'
), own AS (
    SELECT coalesce((SELECT nspname FROM sets WHERE is_found), current_schema()) AS home,
        current_setting('search_path') AS path
)
SELECT home::text AS own, nspname::text AS other FROM sets, own
WHERE is_usable AND NOT is_found AND home <> 'public' AND (
    $1
    -- chr(36) is a dollar sign.
    OR home = current_user AND strpos(path, chr(36) || 'user') > 0
    OR EXISTS (
        SELECT FROM pg_db_role_setting
        WHERE pg_get_userbyid(setrole) = session_user AND 'search_path=' || path = ANY (setconfig)
    )
)
ORDER BY nspname
