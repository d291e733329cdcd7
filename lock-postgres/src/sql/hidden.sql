-- $1 the schema, or NULL for those of the search_path, $2 whether the client is behind a pooler
--
-- Answers with a row if the table exists, although a request has not found it. Either the user has lost USAGE on its
-- schema, or another client of the pooler has changed the search_path. chr(36) is a dollar sign.
SELECT 1 FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE relname = 'hasp_lease' AND CASE
    WHEN $1::name IS NOT NULL THEN nspname = $1::name
    ELSE $2 OR NOT has_schema_privilege(n.oid, 'USAGE') AND translate(nspname, ' "', '') = ANY (string_to_array(
        translate(replace(current_setting('search_path'), chr(36) || 'user', current_user), ' "', ''), ','
    ))
END
