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
CREATE OR REPLACE FUNCTION hasp_fence(text, text, bigint, bigint, bigint) RETURNS boolean LANGUAGE plpgsql
SET search_path FROM CURRENT AS $function$
DECLARE
    idle text := current_setting('idle_in_transaction_session_timeout');
    whole text := current_setting('transaction_timeout', true);
BEGIN
    PERFORM FROM hasp_lease WHERE name = $1 AND claim = $2 AND token = $3 FOR KEY SHARE;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'the lock "%" is lost', $1 USING ERRCODE = 'HL001';
    END IF;
    IF idle = '0' OR idle::interval > $4 * interval '1 ms' THEN
        idle := set_config('idle_in_transaction_session_timeout', $4::text, true);
    END IF;
    IF $5 > 0 AND (whole = '0' OR whole::interval > $5 * interval '1 ms') THEN
        whole := set_config('transaction_timeout', $5::text, true);
    END IF;
    RETURN true;
END
$function$;
