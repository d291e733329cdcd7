-- A reader or a permit leaves the queue. Those behind it may fit now, or it may have been woken in vain.
BEGIN
    PERFORM hasp_share_begin(callers_table);
    DELETE FROM hasp_waiter WHERE name = key AND claim = entry;
    PERFORM hasp_share_wake(key);
END
