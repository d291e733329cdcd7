-- One row for each lock. A released row stays for some time, so that the next fencing token is greater.
--
-- `UNIQUE (name, token)` makes a change of the token an update of a key. Such an update waits for a transaction that
-- has fenced the lock with FOR KEY SHARE. Renewals and releases do not change the token, so they never wait for it.
--
-- No index contains `expires_at`, and half of each page stays free, so a renewal rewrites no index (a HOT update).
CREATE TABLE IF NOT EXISTS hasp_lease (
    name text COLLATE "C" PRIMARY KEY,
    claim text COLLATE "C",
    token bigint NOT NULL,
    expires_at timestamptz NOT NULL,
    released_at timestamptz,
    label text,
    UNIQUE (name, token)
) WITH (fillfactor = 50);

-- For the sweep of old rows. CREATE INDEX IF NOT EXISTS would wait for a VACUUM, and all locks would wait behind it.
DO $do$
BEGIN
    IF NOT EXISTS (
        SELECT FROM pg_type t JOIN pg_index i ON i.indrelid = t.typrelid JOIN pg_class c ON c.oid = i.indexrelid
        WHERE t.oid = pg_typeof(NULL::hasp_lease) AND c.relname = 'hasp_lease_released'
    ) THEN
        CREATE INDEX "hasp_lease_released" ON hasp_lease (released_at, token);
    END IF;
END
$do$;

-- The waiters, so that a release wakes only the next one: the one with the lowest ticket. An entry is only a hint, and
-- the table is not logged. After a crash of the server it is empty, and every waiter enters it again.
CREATE UNLOGGED TABLE IF NOT EXISTS hasp_waiter (
    name text COLLATE "C",
    claim text COLLATE "C",
    ticket bigint NOT NULL,
    until timestamptz NOT NULL,
    PRIMARY KEY (name, claim)
) WITH (fillfactor = 50);
