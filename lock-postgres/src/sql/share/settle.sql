-- Lets a group end with its latest hold, or releases its row if it has none. Returns whether the lock is free now.
-- The caller has locked the row.
DECLARE
    latest timestamptz;
BEGIN
    SELECT max(expires_at) INTO latest FROM hasp_lease WHERE name > key || chr(1) AND name < key || chr(2);
    IF latest IS NULL THEN
        UPDATE hasp_lease SET claim = NULL, released_at = clock_timestamp() WHERE name = key;
    ELSE
        UPDATE hasp_lease SET expires_at = latest WHERE name = key;
    END IF;
    RETURN latest IS NULL;
END
