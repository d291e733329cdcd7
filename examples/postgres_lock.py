"""A short lock in a table of PostgreSQL that passes `lock-bench faults --strict`. Copy all but `main`, or port it.

`main` makes it a driver. Save the file as driver.py, and run:

    python3 -m venv .venv && .venv/bin/pip install 'psycopg[binary]'
    lock-bench faults --stores postgres --driver mine='.venv/bin/python driver.py' --strict

Run CREATE once. Then use one Hold for each piece of work, and do not share it between threads:

    hold = Hold(url, "invoices", lease=30)
    hold.acquire()
    try:
        while hold.is_held() and has_work():
            write_next(hold.token)
    finally:
        hold.release()

A paused holder can still write after its lease, so let the resource refuse a token below the highest that it has seen.
After a failover to an asynchronous replica, PostgreSQL can grant the lock twice, and its tokens go back.
"""

import contextlib
import sys
import threading
import time
import uuid

import psycopg

# Without the advisory lock, clients that start together could both try to create the table.
CREATE = """
SELECT pg_advisory_xact_lock(hashtext('create table leases'));
CREATE TABLE IF NOT EXISTS leases (
    name text PRIMARY KEY, owner text NOT NULL, expires_at timestamptz NOT NULL, token bigint NOT NULL
)
"""
# One statement creates the row or takes it over, so only one of two racing clients writes it.
ACQUIRE = """
INSERT INTO leases VALUES (%(name)s, %(owner)s, clock_timestamp() + %(lease)s * interval '1 second', 1)
ON CONFLICT (name) DO UPDATE SET owner = excluded.owner, expires_at = excluded.expires_at, token = leases.token + 1
WHERE leases.expires_at < clock_timestamp()
RETURNING token
"""
RENEW = """
UPDATE leases SET expires_at = clock_timestamp() + %(lease)s * interval '1 second'
WHERE name = %(name)s AND owner = %(owner)s AND expires_at > clock_timestamp()
RETURNING token
"""
# The row stays, because it has the last token. Without its owner, a late renewal does not match it.
RELEASE = """
UPDATE leases SET owner = '', expires_at = '-infinity'
WHERE name = %(name)s AND owner = %(owner)s AND expires_at > clock_timestamp()
RETURNING token
"""


class Hold:
    """One acquisition of a lock. The lease is in seconds."""

    def __init__(self, url: str, name: str, lease: float) -> None:
        self.url = url
        self.name = name
        self.lease = lease
        # With one owner for the whole process, its threads would share the lock.
        self.owner = uuid.uuid4().hex
        self.token = 0
        self.deadline = 0.0
        self.ended = threading.Event()

    def try_acquire(self) -> bool:
        if self.token or self.ended.is_set():
            raise RuntimeError("use a new Hold for each acquisition")
        sent_at = time.monotonic()
        try:
            self.token = self.run(ACQUIRE)
        except psycopg.Error:
            # The request may have taken the lock. An error is never a grant.
            with contextlib.suppress(psycopg.Error):
                self.release()
            raise
        if not self.token:
            return False
        self.count_lease_from(sent_at)
        threading.Thread(target=self.renew, daemon=True).start()
        return True

    def acquire(self) -> None:
        while not self.try_acquire():
            time.sleep(0.1)

    def renew(self) -> None:
        pause = self.lease / 3
        while not self.ended.wait(pause) and self.is_held():
            sent_at = time.monotonic()
            try:
                is_renewed = self.run(RENEW)
            except psycopg.Error:
                pause = self.lease / 10
                continue
            if not (is_renewed and self.is_held()):
                break
            self.count_lease_from(sent_at)
            pause = self.lease / 3
        self.ended.set()

    def is_held(self) -> bool:
        """Needs no answer from the store, which may be out of reach."""
        return not self.ended.is_set() and time.monotonic() < self.deadline

    def release(self) -> bool:
        """Returns False if the lock was no longer held."""
        self.ended.set()
        return bool(self.run(RELEASE))

    def count_lease_from(self, sent_at: float) -> None:
        # The store starts to count later, but its clock may be a little faster.
        self.deadline = sent_at + self.lease * 0.99

    def run(self, statement: str) -> int:
        """Returns the token of the row that it has written, or 0. With a pool, keep autocommit on."""
        values = {"name": self.name, "owner": self.owner, "lease": self.lease}
        with psycopg.connect(self.url, autocommit=True, connect_timeout=5, tcp_user_timeout=5000) as connection:
            row = connection.execute(statement, values).fetchone()
        return int(row[0]) if row else 0


def main() -> None:
    url = sys.argv[-2]
    lease = int(sys.argv[-1]) / 1000
    holds: dict[str, Hold] = {}
    with psycopg.connect(url) as connection:
        connection.execute(CREATE)

    def answer(words: list[str]) -> str:
        match words:
            case ["try", name]:
                hold = Hold(url, name, lease)
                if not hold.try_acquire():
                    return "busy"
                holds[name] = hold
                return "ok"
            case ["acquire", name]:
                holds[name] = Hold(url, name, lease)
                holds[name].acquire()
                return "ok"
            case ["release", name]:
                return "ok" if holds.pop(name).release() else "lost"
            case ["held", name]:
                return "ok" if holds[name].is_held() else "lost"
            case ["token", name]:
                return str(holds[name].token)
            case _:
                return "error unknown command"

    print("ready", flush=True)
    for line in sys.stdin:
        try:
            print(answer(line.split()), flush=True)
        except (KeyError, psycopg.Error) as error:
            print("error", *repr(error).split(), flush=True)


if __name__ == "__main__":
    main()
