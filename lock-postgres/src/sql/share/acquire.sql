-- Grants a hold. `size` is 0 for a reader. The other arguments and the answers are those of `acquire.sql`, and a grant
-- also names the claim of its group.
#variable_conflict use_column
DECLARE
    hold text := key || chr(1) || id;
    entry text := '~' || size || '.' || id;
    place bigint;
    stricter bigint; -- the ticket of the first waiter that this hold would delay: a writer, or a smaller permit
    is_refused boolean;
    is_free boolean := false;
    has_group boolean := false;
    is_repeated boolean := false;
    holds bigint := 0;
    ends timestamptz;
    earliest timestamptz;
    l record;
BEGIN
    PERFORM hasp_share_begin(callers_table);

    -- These refusals lock nothing. A writer skips a locked row, so claims that keep asking would starve it.
    SELECT coalesce(own.ticket, nullif(known_ticket, 0), (extract(epoch FROM clock_timestamp()) * 1000000)::bigint),
        least(
            (SELECT min(ticket) FROM hasp_waiter WHERE name = key AND claim < '~' AND until > clock_timestamp()),
            (SELECT min(ticket) FROM hasp_waiter WHERE name = key AND claim >= '~1' AND until > clock_timestamp()
                AND (size = 0 OR substring(claim FROM '^~([0-9]{1,4})[.]')::int < size))
        )
    INTO place, stricter FROM (SELECT) AS always LEFT JOIN hasp_waiter own ON own.name = key AND own.claim = entry;
    is_refused := coalesce(stricter <= place, false);
    IF size > 0 AND NOT waits AND NOT is_refused THEN
        SELECT count(*) >= size INTO is_refused FROM hasp_lease
        WHERE name > key || chr(1) AND name < key || chr(2) AND expires_at > clock_timestamp()
            AND EXISTS (SELECT FROM hasp_lease WHERE name = key AND claim LIKE '~%');
    END IF;
    IF is_refused THEN
        is_repeated := EXISTS (SELECT FROM hasp_lease WHERE name = hold AND expires_at > clock_timestamp());
    END IF;

    IF is_repeated OR NOT is_refused THEN
        SELECT claim, token, expires_at, released_at INTO l FROM hasp_lease
        WHERE name = key AND (claim LIKE '~%' OR released_at IS NOT NULL OR expires_at <= clock_timestamp())
        FOR NO KEY UPDATE;
        -- Only later statements see the time after the wait for the row, and the holds that were granted meanwhile.
        is_free := FOUND AND (l.released_at IS NOT NULL OR l.expires_at <= clock_timestamp());
        has_group := FOUND AND NOT is_free AND l.claim LIKE '~%';
        is_repeated := false;
        IF has_group THEN
            is_repeated := EXISTS (SELECT FROM hasp_lease WHERE name = hold AND expires_at > clock_timestamp());
        END IF;
        IF size > 0 AND NOT is_repeated THEN
            IF has_group THEN
                DELETE FROM hasp_lease
                WHERE name > key || chr(1) AND name < key || chr(2) AND expires_at <= clock_timestamp();
                SELECT count(*), min(expires_at) INTO holds, earliest FROM hasp_lease
                WHERE name > key || chr(1) AND name < key || chr(2);
            END IF;
            SELECT is_refused OR holds + count(*) >= size INTO is_refused FROM hasp_waiter
            WHERE name = key AND (ticket, claim) < (place, entry) AND until > clock_timestamp();
        END IF;
        is_refused := is_refused AND NOT is_repeated;
    END IF;

    IF NOT is_refused THEN
        ends := clock_timestamp() + ttl * interval '1 microsecond';
        IF has_group THEN
            UPDATE hasp_lease SET expires_at = greatest(expires_at, ends) WHERE name = key
            RETURNING claim, token INTO group_claim, token;
        ELSIF is_free THEN
            -- As for a writer, FOR UPDATE keeps the lock from us while a fenced transaction is open.
            UPDATE hasp_lease
            SET claim = '~' || id, label = 'shared', released_at = NULL, expires_at = ends,
                token = greatest(token + 1, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint)
            WHERE name = (SELECT name FROM hasp_lease WHERE name = key FOR UPDATE SKIP LOCKED)
            RETURNING claim, token INTO group_claim, token;
        ELSE
            INSERT INTO hasp_lease (name, claim, label, token, expires_at)
            SELECT key, '~' || id, 'shared', (extract(epoch FROM clock_timestamp()) * 1000000)::bigint, ends
            WHERE NOT EXISTS (SELECT FROM hasp_lease WHERE name = key)
            ON CONFLICT DO NOTHING
            RETURNING claim, token INTO group_claim, token;
        END IF;
    END IF;

    IF group_claim IS NOT NULL THEN
        IF NOT has_group THEN
            DELETE FROM hasp_lease WHERE name > key || chr(1) AND name < key || chr(2); -- of an earlier group
        END IF;
        -- A late copy of this request must not shorten a hold that the claim has extended since.
        INSERT INTO hasp_lease AS h (name, claim, label, token, expires_at) VALUES (hold, id, own_label, token, ends)
        ON CONFLICT (name) DO UPDATE SET expires_at = greatest(h.expires_at, ends);
        IF waits THEN
            DELETE FROM hasp_waiter WHERE name = key AND claim = entry;
        END IF;
        -- A writer's release wakes only one waiter. And a permit may have got its turn from waiters that have stopped.
        IF NOT has_group OR size > 0 AND known_ticket <> 0 THEN
            PERFORM hasp_share_wake(key);
        END IF;
        answer := 'granted';
        RETURN NEXT;
        RETURN;
    END IF;

    SELECT claim, expires_at INTO l FROM hasp_lease
    WHERE name = key AND released_at IS NULL AND expires_at > clock_timestamp();
    IF NOT is_refused AND NOT is_free AND coalesce(l.claim LIKE '~%', true) THEN
        RETURN; -- The row has changed since the first look.
    END IF;
    answer := CASE WHEN is_free AND NOT is_refused THEN 'locked' ELSE 'held' END;
    IF waits THEN
        INSERT INTO hasp_waiter (name, claim, ticket, until)
        VALUES (key, entry, place, clock_timestamp() + interval '20 seconds')
        ON CONFLICT (name, claim) DO UPDATE SET until = excluded.until
        RETURNING ticket, xmax = 0 -- only an updated row has an xmax
            AND NOT EXISTS (SELECT FROM hasp_waiter WHERE name = key AND claim <> entry AND until > clock_timestamp())
        INTO ticket, is_first;
    END IF;
    ends := coalesce(earliest, l.expires_at);
    IF l.claim IS NULL OR has_group AND holds < size THEN
        -- There is room, so a waiter before this claim may have missed its message, or may have stopped.
        PERFORM hasp_share_wake(key);
        ends := least(ends, clock_timestamp() + interval '1 second');
    ELSIF stricter <= place THEN
        -- A writer that gives up wakes nobody, and neither does a waiter that dies.
        ends := least(ends, clock_timestamp() + interval '1 second');
    END IF;
    remaining := extract(epoch FROM ends - clock_timestamp()) * 1000000;
    RETURN NEXT;
END
