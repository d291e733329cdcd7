-- $1 name
--
-- Waits until it is this transaction's turn to add or remove holds, and answers with no row. The server serves these
-- waits in order, unlike those for a row that keeps changing. No lock of `Advisory` has this number.
--
-- The wait is for a whole queue, so it may take three quarters of the request timeout.
SELECT FROM set_config(
    'lock_timeout', ceil(extract(epoch FROM current_setting('statement_timeout')::interval) * 750)::text, true
) OFFSET 1;
SELECT FROM pg_advisory_xact_lock(hashtextextended($1, 'hasp_lease'::regclass::oid::bigint)) OFFSET 1
