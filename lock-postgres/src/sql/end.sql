-- $1 the id of a transaction
--
-- Ends the connection in which this transaction runs. A request that arrives after the transaction's end does nothing.
SELECT pg_terminate_backend(pid) AS is_ended FROM pg_locks
WHERE transactionid::text = $1 AND mode = 'ExclusiveLock' AND granted AND pid IS NOT NULL
