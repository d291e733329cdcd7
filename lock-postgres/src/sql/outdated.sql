-- Names what the migration would create or replace. It reads only the catalogue, so it needs no privilege.
WITH home AS (
    SELECT n.oid, 'search_path=' || quote_ident(nspname) || ', pg_temp' AS path
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = to_regclass({table})
)
SELECT name FROM unnest(ARRAY[{relations}]) AS relations (name)
WHERE NOT EXISTS (SELECT FROM pg_class JOIN home ON home.oid = relnamespace WHERE relname = name)
UNION ALL
SELECT name FROM (VALUES
{functions}
) AS functions (name, signature, keeps_path, body)
WHERE NOT EXISTS (
    SELECT FROM pg_proc JOIN home ON home.oid = pronamespace
    WHERE proname = name AND prosrc = body AND proconfig IS NOT DISTINCT FROM CASE WHEN keeps_path THEN ARRAY[path] END
)
ORDER BY name
