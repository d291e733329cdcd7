"""Locks and unlocks redis-py's Lock as standard input commands; ../../README.md describes the protocol.

Arguments: the server's URL, and the timeout in milliseconds. The driver does not renew it.
"""

import sys
import time

import redis
from redis.exceptions import LockError


def main(url, lease):
    client = redis.Redis.from_url(url)
    client.ping()
    held = {}

    def timed_pair(name: str) -> str:
        started = time.perf_counter_ns()
        with client.lock(name, timeout=lease):
            pass
        return str(time.perf_counter_ns() - started)

    def answer(command, name):
        if command == "time":
            name, count = name.split()
            return " ".join(timed_pair(name) for _ in range(int(count)))
        if command in ("try", "acquire"):
            lock = client.lock(name, timeout=lease)
            if not lock.acquire(blocking=command == "acquire"):
                return "busy"
            held[name] = lock
            return "ok"
        if command == "release":
            try:
                held.pop(name).release()
                return "ok"
            except LockError:
                return "lost"
        return "error unknown command"

    print("ready", flush=True)
    for line in sys.stdin:
        command, _, name = line.rstrip("\n").partition(" ")
        try:
            print(answer(command, name), flush=True)
        except Exception as error:
            print("error", repr(error), flush=True)


main(sys.argv[1], int(sys.argv[2]) / 1000)
