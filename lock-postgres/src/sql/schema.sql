-- Finds the schema for the tables, and makes it the search_path. Clients of two sets of tables do not exclude each
-- other, so a second set is created only in a schema that the user has chosen.
--
-- The enclosing block declares `named_schema` (the option), `former_path` (the search_path), and `own_sources`: the
-- sources of that setting which are this client's own choice. A setting of the role or the database is not.
DECLARE
    existing name[] := ARRAY(
        SELECT nspname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE relname = 'hasp_lease' AND relpersistence <> 't'
        ORDER BY array_position(current_schemas(false), nspname), nspname
    );
    target name := coalesce(
        named_schema,
        CASE WHEN existing[1] = ANY (current_schemas(false)) THEN existing[1] END,
        current_schema()
    );
    entries name[] := ARRAY(
        SELECT coalesce(replace(entry[1], '""', '"'), lower(entry[2] COLLATE "C"))
        FROM regexp_matches(former_path, '"((?:[^"]|"")*)"|([^,[:space:]"]+)', 'g') AS entry
    );
    is_chosen boolean := named_schema IS NOT NULL OR (
        target = ANY (entries)
        -- The server's default is no choice, also if further schemas follow it.
        AND NOT (entries[1] = '$user' AND target = 'public')
        AND (SELECT source = ANY (own_sources) FROM pg_settings WHERE name = 'search_path')
    );
BEGIN
    IF cardinality(existing) > 0 AND (is_chosen OR target = ANY (existing)) IS NOT TRUE THEN
        RAISE EXCEPTION 'the table % exists in another schema (%), and a second one would not share its locks',
            'hasp_lease', array_to_string(existing, ', ') USING ERRCODE = 'HL002';
    END IF;
    IF target IS NOT NULL THEN
        PERFORM set_config('search_path', quote_ident(target) || ', pg_temp', true);
    END IF;
END;
