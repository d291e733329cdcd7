-- $1 the schema, or NULL for those of the search_path
--
-- Answers with a row for each of the two functions that exists, and that this user may call.
SELECT proname = 'hasp_acquire_v2' AS acquires FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
WHERE proname IN ('hasp_acquire_v2', 'hasp_release_v2')
    AND coalesce(nspname = $1::name, pg_function_is_visible(p.oid))
    AND has_function_privilege(p.oid, 'EXECUTE')
