-- The first step of each request.
DECLARE
    setting text;
BEGIN
    -- If the schema of the caller's tables lacks these functions, its `search_path` may lead to those of other tables.
    IF callers_table <> 'hasp_lease'::regclass THEN
        RAISE undefined_function USING MESSAGE = 'the schema of the tables lacks the functions for this mode';
    END IF;
    -- This lock conflicts with no other request. It tells `blockers.sql` that we are one, and no fence.
    LOCK TABLE hasp_lease IN ROW EXCLUSIVE MODE;
    -- A plan that was made for a small table must still suit a large group. And only a plain index scan marks the
    -- entries of deleted holds, so that later ones skip them.
    setting := set_config('plan_cache_mode', 'force_generic_plan', true);
    setting := set_config('enable_seqscan', 'off', true);
    setting := set_config('enable_bitmapscan', 'off', true);
END
