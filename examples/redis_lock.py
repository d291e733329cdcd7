"""A short lock for one Redis that passes `lock-bench faults --strict`. Copy all but `main`, or port it.

`main` makes it a driver. Save the file as driver.py, and run:

    python3 -m venv .venv && .venv/bin/pip install redis
    lock-bench faults --stores redis --driver mine='.venv/bin/python driver.py' --strict

Use one Hold for each piece of work, and do not share it between threads:

    hold = Hold(store, "invoices", lease=30)
    hold.acquire()
    try:
        while hold.is_held() and has_work():
            write_next(hold.token)
    finally:
        hold.release()

A paused holder can still write after its lease, so let the resource refuse a token below the highest that it has seen.
If Redis loses data in a restart or a failover, it can grant the lock twice, and its tokens go back.
"""

import contextlib
import sys
import threading
import time
import uuid

import redis

# A client library may repeat a request whose reply was lost, so the script accepts the caller's own entry.
ACQUIRE = """
local holder = redis.call('GET', KEYS[1])
if holder and holder ~= ARGV[1] then return 0 end
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
return redis.call('INCR', KEYS[2])
"""
RENEW = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('PEXPIRE', KEYS[1], ARGV[2])"
RELEASE = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1])"


class Hold:
    """One acquisition of a lock. The lease is in seconds."""

    def __init__(self, store: redis.Redis, name: str, lease: float) -> None:
        self.store = store
        self.key = f"lock:{name}"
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
        except redis.RedisError:
            # The request may have taken the lock. An error is never a grant.
            with contextlib.suppress(redis.RedisError):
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
            except redis.RedisError:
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

    def run(self, script: str) -> int:
        lease_ms = round(self.lease * 1000)
        return int(self.store.register_script(script)([self.key, "lock-tokens"], [self.owner, lease_ms]) or 0)


def main() -> None:
    store = redis.Redis.from_url(sys.argv[-2], socket_connect_timeout=5, socket_timeout=5)
    lease = int(sys.argv[-1]) / 1000
    holds: dict[str, Hold] = {}

    def answer(words: list[str]) -> str:
        match words:
            case ["try", name]:
                hold = Hold(store, name, lease)
                if not hold.try_acquire():
                    return "busy"
                holds[name] = hold
                return "ok"
            case ["acquire", name]:
                holds[name] = Hold(store, name, lease)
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
        except (KeyError, redis.RedisError) as error:
            print("error", *repr(error).split(), flush=True)


if __name__ == "__main__":
    main()
