-- Sends a message to each waiter that its predecessors admit. It also names the first waiter that they do not admit,
-- which tries a little later in case the others have stopped.
--
-- A woken waiter keeps its entry, or the next reader would overtake it. But the entry ends after 700 ms, just before
-- that other waiter tries. So an entry that ends as soon as this belongs to a waiter that has got its message.
DECLARE
    soon timestamptz := clock_timestamp() + interval '700 ms';
    holder text;
    woken text[];
    runner_up text;
BEGIN
    IF NOT EXISTS (SELECT FROM hasp_waiter WHERE name = key AND (claim < '~' OR until > soon)) THEN
        RETURN;
    END IF;
    SELECT claim INTO holder FROM hasp_lease
    WHERE name = key AND released_at IS NULL AND expires_at > clock_timestamp();
    IF holder NOT LIKE '~%' THEN
        RETURN;
    END IF;
    WITH queue AS (
        SELECT claim, ticket, until, CASE
            WHEN claim < '~' THEN holder IS NULL AND row_number() OVER so_far = 1
            WHEN bool_or(claim < '~') OVER so_far THEN false
            WHEN claim LIKE '~0.%' THEN min(size) OVER so_far IS NULL
            ELSE size = min(size) OVER so_far AND size >= row_number() OVER so_far + (
                SELECT count(*) FROM hasp_lease
                WHERE holder IS NOT NULL AND name > key || chr(1) AND name < key || chr(2)
                    AND expires_at > clock_timestamp()
            )
        END AS fits
        -- Only a permit has a size here.
        FROM hasp_waiter, LATERAL (SELECT substring(claim FROM '^~([1-9][0-9]{0,3})[.]')::int AS size) AS permit
        WHERE name = key AND until > clock_timestamp()
        WINDOW so_far AS (ORDER BY ticket, claim)
    )
    -- A writer gets each message, because its attempt does not wait for the row, and may have missed this release.
    SELECT array_agg(claim ORDER BY ticket) FILTER (WHERE fits AND (claim < '~' OR until > soon)),
        (array_agg(claim ORDER BY ticket) FILTER (WHERE NOT fits))[1]
    INTO woken, runner_up FROM queue;
    IF woken IS NULL THEN
        RETURN;
    END IF;
    -- An entry is locked if its waiter tries at this moment.
    UPDATE hasp_waiter SET until = least(until, soon) WHERE name = key AND claim = ANY (ARRAY(
        SELECT claim FROM hasp_waiter WHERE name = key AND claim = ANY (woken) FOR UPDATE SKIP LOCKED
    ));
    PERFORM pg_notify('hasp_waiter', concat_ws(',', waiter, runner_up) || ' ' || key) FROM unnest(woken) AS waiter;
END
