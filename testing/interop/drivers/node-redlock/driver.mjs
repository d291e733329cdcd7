// A driver for lock-bench around node-redlock's `using`, which renews the lock while a routine runs.
//
// Save it as driver.mjs, and run with Node 26:
//
//     npm install --prefix . redlock@5.0.0-beta.2 ioredis@6
//     lock-bench faults --stores redis --driver mine='node driver.mjs'
//
// To check your own lock, replace the part between "Your lock begins" and "Your lock ends".
//
// lock-bench adds two arguments: the URLs of one or more private Redis servers, separated by commas, and the lease in
// milliseconds. The driver prints `ready`, and answers each line of its input with one line. Print everything else to
// standard error.
//
//     try NAME          ok, or busy
//     acquire NAME      ok, when it has the lock; after busy it is asked again
//     release NAME      ok, or lost if it no longer held the lock
//     held NAME         ok if it would still rely on the lock, or lost; changes nothing (optional)
//     time NAME COUNT   the nanoseconds of each of COUNT pairs of an acquire and a release (optional)
//
// The answer is `error TEXT` if a command is unknown or fails.

import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Redis } from "ioredis";
import Redlock, { ExecutionError } from "redlock";

/**
 * @typedef {object} Hold
 * @property {() => Promise<boolean>} release Gives false if the lock was no longer held.
 * @property {() => Promise<boolean>} isHeld Throw an error if your lock has no such check.
 */

const urls = process.argv[2].split(",");
const leaseMs = Number(process.argv[3]);

// Your lock begins.
// By default, ioredis reports an unreachable server only after a minute, and lock-bench does not wait so long.
const options = { maxRetriesPerRequest: 2 };
const clients = urls.map((url) => new Redis(url, options).on("error", (error) => console.error(`${url}: ${error}`)));
await Promise.any(clients.map((client) => client.ping()));
const redlock = new Redlock(clients);

/** @type {(name: string) => Promise<Hold | null>} Gives null if the lock is busy. */
function tryAcquire(name) {
  return new Promise((resolve, reject) => {
    // The routine lasts until `release` finishes it.
    /** @type {(signal: AbortSignal) => Promise<void>} */
    const routine = (signal) =>
      new Promise((finish) => {
        const release = () => {
          finish();
          return succeeded;
        };
        resolve({ release, isHeld: async () => !signal.aborted });
      });
    const succeeded = redlock.using([name], leaseMs, { retryCount: 0 }, routine).then(
      () => true,
      (error) => (error instanceof ExecutionError ? false : Promise.reject(error)),
    );
    // This has an effect only if the routine never began.
    succeeded.then(() => resolve(null), reject);
  });
}

/** @type {(name: string) => Promise<Hold | null>} */
async function acquire(name) {
  // node-redlock's own retries count the lease from the first attempt, so after a long wait it would not renew.
  for (;;) {
    const hold = await tryAcquire(name);
    if (hold) return hold;
    await sleep(100 + Math.random() * 200);
  }
}
// Your lock ends.

/** @type {Map<string, Hold>} */
const holds = new Map();

/** @type {(words: string[]) => Promise<string>} */
async function answer([command, name, count]) {
  switch (command) {
    case "try":
    case "acquire": {
      const hold = await (command === "try" ? tryAcquire(name) : acquire(name));
      if (!hold) return "busy";
      holds.set(name, hold);
      return "ok";
    }
    case "release": {
      const hold = holds.get(name);
      holds.delete(name);
      return (await hold?.release()) ? "ok" : "lost";
    }
    case "held":
      return (await holds.get(name)?.isHeld()) ? "ok" : "lost";
    case "time": {
      const times = [];
      while (times.length < Number(count)) {
        const started = process.hrtime.bigint();
        const hold = await acquire(name);
        if (!(await hold?.release())) throw new Error("the lock was busy or lost");
        times.push(process.hrtime.bigint() - started);
      }
      return times.join(" ");
    }
    default:
      return "error unknown command";
  }
}

console.log("ready");
for await (const line of createInterface({ input: process.stdin })) {
  console.log(await answer(line.split(" ")).catch((error) => `error ${error}`.replace(/\s+/g, " ")));
}
// Connections and timers would keep the process alive.
process.stdout.write("", () => process.exit());
