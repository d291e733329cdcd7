"""Locks and unlocks kazoo's Lock as standard input commands; ../../README.md describes the protocol.

Arguments: the servers' hosts, and the session's timeout in milliseconds. A lock's name is its path.
"""

import sys
import time

from kazoo.client import KazooClient
from kazoo.exceptions import SessionExpiredError


def main(hosts, session):
    client = KazooClient(hosts=hosts, timeout=session)
    client.start()
    locks = {}

    def timed_pair(name: str) -> str:
        started = time.perf_counter_ns()
        with client.Lock(name):
            pass
        return str(time.perf_counter_ns() - started)

    def answer(command, path):
        if command == "time":
            path, count = path.split()
            return " ".join(timed_pair(path) for _ in range(int(count)))
        lock = locks.setdefault(path, client.Lock(path))
        if command in ("try", "acquire"):
            return "ok" if lock.acquire(blocking=command == "acquire") else "busy"
        if command == "release":
            try:
                return "ok" if lock.release() else "lost"
            except SessionExpiredError:
                return "lost"
        return "error unknown command"

    print("ready", flush=True)
    for line in sys.stdin:
        command, _, path = line.rstrip("\n").partition(" ")
        try:
            print(answer(command, path), flush=True)
        except Exception as error:
            print("error", repr(error), flush=True)
    client.stop()


main(sys.argv[1], int(sys.argv[2]) / 1000)
