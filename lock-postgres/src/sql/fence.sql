-- Fences a transaction: it can be committed only if the lock is still held by this claim.
--
-- $1 name, $2 claim, $3 token, $4 how long the transaction may be idle, $5 how long it may last, in milliseconds or 0
--
-- FOR KEY SHARE conflicts with every statement that grants the lock to another claim, until this transaction ends. It
-- does not conflict with renewals. If the claim has lost the lock, the exception makes the transaction fail.
-- Clients recognise its message and its code, so neither may change.
--
-- The limits end the transaction of a client that has stopped, which would delay the next holder. They never replace a
-- shorter limit. A setting of 0 means no limit. `transaction_timeout` exists since PostgreSQL 17.
DECLARE
    own_idle bigint := extract(epoch FROM current_setting('idle_in_transaction_session_timeout')::interval) * 1000;
    whole bigint := extract(epoch FROM current_setting('transaction_timeout', true)::interval) * 1000;
    idle bigint := least($4, nullif(own_idle, 0));
    setting text;
BEGIN
    PERFORM FROM hasp_lease WHERE name = $1 AND claim = $2 AND token = $3 FOR KEY SHARE;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'the lock "%" is lost', $1 USING ERRCODE = 'HL001';
    END IF;
    IF $5 > 0 AND (whole = 0 OR whole - extract(epoch FROM clock_timestamp() - now()) * 1000 > $5) THEN
        -- A timer that runs already ignores a new value, unless it is stopped first.
        setting := set_config('transaction_timeout', '0', true);
        setting := set_config('transaction_timeout', $5::text, true);
        whole := $5;
    END IF;
    -- The server ignores an idle limit that is not below the other one.
    IF whole > 1 THEN
        idle := least(idle, whole - 1);
    END IF;
    IF idle <> own_idle THEN
        setting := set_config('idle_in_transaction_session_timeout', idle::text, true);
    END IF;
    -- Otherwise a long statement runs on after its client has died. Some other systems refuse this setting.
    IF current_setting('client_connection_check_interval') = '0' AND strpos(version(), 'linux') > 0 THEN
        setting := set_config('client_connection_check_interval', '1000', true);
    END IF;
    RETURN true;
END
