-- Creates each function that is missing or differs. If none does, it needs no right.
DECLARE
    wanted record;
    path text := 'search_path=' || current_setting('search_path');
BEGIN
    FOR wanted IN SELECT * FROM (VALUES
{functions}
    ) AS functions (name, signature, keeps_path, body) LOOP
        CONTINUE WHEN EXISTS (
            SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
            WHERE nspname = current_schema() AND proname = wanted.name AND prosrc = wanted.body
                AND proconfig IS NOT DISTINCT FROM CASE WHEN wanted.keeps_path THEN ARRAY[path] END
        );
        -- This one only saves time, so its absence does not stop a user that may not create it.
        CONTINUE WHEN wanted.name = 'hasp_release_v2' AND NOT has_schema_privilege(current_schema(), 'CREATE');
        EXECUTE format(
            'CREATE OR REPLACE FUNCTION %I%s LANGUAGE plpgsql %s AS %L',
            wanted.name, wanted.signature, CASE WHEN wanted.keeps_path THEN 'SET search_path FROM CURRENT' END, wanted.body
        );
    END LOOP;
END;
