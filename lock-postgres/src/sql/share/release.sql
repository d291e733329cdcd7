-- Ends the holds of these claims. A forced release also names the token of their group; otherwise it is 0.
--
-- Answers whether one of their leases had not ended yet, or no row if they hold nothing.
DECLARE
    l record;
    latest timestamptz;
    is_free boolean := false;
BEGIN
    PERFORM hasp_share_begin(callers_table);
    SELECT token, expires_at INTO l FROM hasp_lease WHERE name = key AND claim LIKE '~%' FOR NO KEY UPDATE;
    IF NOT FOUND OR forced_token NOT IN (0, l.token) THEN
        RETURN;
    END IF;
    WITH gone AS (
        DELETE FROM hasp_lease WHERE name = ANY (ARRAY(SELECT key || chr(1) || unnest(ids))) RETURNING expires_at
    )
    SELECT max(expires_at) INTO latest FROM gone;
    IF latest IS NULL AND forced_token = 0 THEN
        RETURN;
    END IF;
    was_held := latest > clock_timestamp();
    -- If the group ends later than these holds, another hold ends with it. Then no other row needs to be read.
    IF (was_held AND latest < l.expires_at) IS NOT TRUE THEN
        DELETE FROM hasp_lease WHERE name > key || chr(1) AND name < key || chr(2) AND expires_at <= clock_timestamp();
        is_free := hasp_share_settle(key);
    END IF;
    -- While the group lasts, a release makes room only for permits. Their entries begin with ~1 to ~9.
    IF is_free THEN
        PERFORM hasp_share_wake(key);
    ELSIF EXISTS (SELECT FROM hasp_waiter WHERE name = key AND claim >= '~1') THEN
        PERFORM hasp_share_wake(key);
    END IF;
    IF latest IS NOT NULL THEN
        RETURN NEXT;
    END IF;
END
