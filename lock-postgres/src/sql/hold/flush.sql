-- Commits the preceding statements without waiting for the disk, which unlocks their rows. Without BEGIN, the server
-- would warn. If BEGIN came before those statements, an error in them would leave the transaction open.
SET LOCAL synchronous_commit = off;
BEGIN;
COMMIT;

-- The log is written and replicated in order. So when this second transaction is safe, the first one is too. A commit
-- waits only if its transaction has written something.
SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
SET LOCAL synchronous_commit = on;
SET LOCAL client_min_messages = warning;
SET LOCAL lock_timeout = 500;
INSERT INTO hasp_lease (name, token, expires_at) VALUES (chr(3) || pg_current_xact_id(), 0, now());
DELETE FROM hasp_lease WHERE name = chr(3) || pg_current_xact_id()
