-- Renews holds. The first four arguments and the answers are those of `renew.sql`.
--
-- With a `patience` in milliseconds, it waits for the row of the group. Then all holds must be of one key, because two
-- batches that wait for each other's rows would be a deadlock.
#variable_conflict use_column
DECLARE
    g record;
    i int;
    is_ours boolean;
    ends timestamptz;
    latest timestamptz;
BEGIN
    PERFORM hasp_share_begin(callers_table);
    IF patience > 0 THEN
        PERFORM set_config('lock_timeout', patience::text, true);
        PERFORM FROM hasp_lease WHERE name = keys[1] AND claim LIKE '~%' FOR NO KEY UPDATE;
    END IF;
    FOR g IN
        SELECT w.key, w.token, array_agg(w.place) AS places, bool_or(w.is_last) AS may_shorten
        FROM unnest(keys, tokens, are_last) WITH ORDINALITY AS w (key, token, is_last, place) GROUP BY w.key, w.token
    LOOP
        SELECT token = g.token AND expires_at > clock_timestamp() INTO is_ours FROM hasp_lease
        WHERE name = g.key AND claim LIKE '~%' FOR NO KEY UPDATE SKIP LOCKED;
        latest := NULL;
        FOREACH i IN ARRAY g.places LOOP
            UPDATE hasp_lease
            SET expires_at = greatest(
                clock_timestamp() + ttls[i] * interval '1 microsecond',
                CASE WHEN NOT are_last[i] THEN expires_at END
            )
            WHERE is_ours AND expires_at > clock_timestamp() AND name = (
                SELECT name FROM hasp_lease WHERE name = g.key || chr(1) || ids[i] FOR NO KEY UPDATE SKIP LOCKED
            )
            RETURNING expires_at INTO ends;
            latest := greatest(latest, ends);
            claim := ids[i];
            answer := CASE WHEN FOUND THEN 'renewed' ELSE 'locked' END;
            IF NOT FOUND THEN
                -- The hold is lost, unless both it and its group are still there.
                CONTINUE WHEN 2 > (
                    SELECT count(*) FILTER (WHERE token = g.token AND released_at IS NULL) FROM hasp_lease
                    WHERE name IN (g.key, g.key || chr(1) || ids[i]) AND expires_at > clock_timestamp()
                );
            END IF;
            RETURN NEXT;
        END LOOP;
        CONTINUE WHEN latest IS NULL;
        IF g.may_shorten THEN
            PERFORM hasp_share_settle(g.key);
        ELSE
            UPDATE hasp_lease SET expires_at = greatest(expires_at, latest) WHERE name = g.key;
        END IF;
    END LOOP;
END
