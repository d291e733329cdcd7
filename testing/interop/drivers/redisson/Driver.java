// A driver for lock-bench around Redisson's RLock, which its watchdog renews.
//
// Save it as Driver.java, and run with Java 25:
//
//     mvn --quiet dependency:copy -Dartifact=org.redisson:redisson-all:4.9.0 -DoutputDirectory=lib
//     javac -proc:none -cp "lib/*" Driver.java
//     lock-bench faults --stores redis --driver mine='java -XX:TieredStopAtLevel=1 -cp ".:lib/*" Driver'
//
// To check your own lock, replace the part between "Your lock begins" and "Your lock ends".
//
// lock-bench adds two arguments: the URL of a private Redis, and the lease in milliseconds. The driver prints `ready`,
// and answers each line of its input with one line. Print everything else to standard error.
//
//     try NAME          ok, or busy
//     acquire NAME      ok, when it has the lock; after busy it is asked again
//     release NAME      ok, or lost if it no longer held the lock
//     held NAME         ok if it would still rely on the lock, or lost; changes nothing (optional)
//     time NAME COUNT   the nanoseconds of each of COUNT pairs of an acquire and a release (optional)
//
// The answer is `error TEXT` if a command is unknown or fails.
//
// Redisson runs in its single-server mode. `Driver replicated` chooses the replicated mode, which waits for replicas.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.StringJoiner;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import org.redisson.config.ReadMode;

public class Driver {
    // Your lock begins.
    private final RedissonClient redisson;

    private Driver(String url, long leaseMillis, boolean replicated) throws Exception {
        Config config = new Config().setLockWatchdogTimeout(leaseMillis).setThreads(2).setNettyThreads(2);
        if (replicated) {
            // Redisson asks the master for the number of its replicas, so it needs no other address.
            config.useReplicatedServers()
                    .addNodeAddress(url)
                    .setReadMode(ReadMode.MASTER)
                    .setMasterConnectionMinimumIdleSize(2);
        } else {
            config.useSingleServer().setAddress(url).setConnectionMinimumIdleSize(2);
        }
        redisson = Redisson.create(config);
    }

    private boolean tryAcquire(String name) throws Exception {
        return redisson.getLock(name).tryLock();
    }

    private void acquire(String name) throws Exception {
        redisson.getLock(name).lock();
    }

    private boolean release(String name) throws Exception {
        try {
            redisson.getLock(name).unlock();
            return true;
        } catch (IllegalMonitorStateException e) {
            return false;
        }
    }

    // Throw an exception if your lock has no such check.
    private boolean isHeld(String name) throws Exception {
        return redisson.getLock(name).isHeldByCurrentThread();
    }

    // Only Hasp's own tests send these commands, so your lock needs only the last answer.
    private String answerOther(String[] words) throws Exception {
        return switch (words[0]) {
            case "owner" -> redisson.getId();
            case "try-as" -> redisson.getLock(words[1]).tryLockAsync(Long.parseLong(words[2])).get() ? "ok" : "busy";
            case "release-as" -> {
                redisson.getLock(words[1]).unlockAsync(Long.parseLong(words[2])).get();
                yield "ok";
            }
            default -> "error unknown command";
        };
    }
    // Your lock ends.

    public static void main(String[] arguments) throws Exception {
        int count = arguments.length;
        boolean replicated = count == 3 && arguments[0].equals("replicated");
        if (count != 2 && !replicated) {
            System.err.println("usage: Driver [replicated] URL LEASE_IN_MILLISECONDS");
            System.exit(64);
        }
        Driver driver = new Driver(arguments[count - 2], Long.parseLong(arguments[count - 1]), replicated);
        System.out.println("ready");

        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = lines.readLine()) != null; ) {
            try {
                System.out.println(driver.answer(line.split(" ")));
            } catch (Exception e) {
                String text = e.getCause() == null ? e.toString() : e + ": " + e.getCause();
                System.out.println("error " + text.replaceAll("\\s+", " "));
            }
        }
        // The library's threads would keep the process alive.
        System.exit(0);
    }

    private String answer(String[] words) throws Exception {
        return switch (words[0]) {
            case "try" -> tryAcquire(words[1]) ? "ok" : "busy";
            case "acquire" -> {
                acquire(words[1]);
                yield "ok";
            }
            case "release" -> release(words[1]) ? "ok" : "lost";
            case "held" -> isHeld(words[1]) ? "ok" : "lost";
            case "time" -> time(words[1], Integer.parseInt(words[2]));
            default -> answerOther(words);
        };
    }

    private String time(String name, int count) throws Exception {
        StringJoiner times = new StringJoiner(" ");
        for (int pair = 0; pair < count; pair++) {
            long started = System.nanoTime();
            acquire(name);
            if (!release(name)) {
                return "error the lock was lost";
            }
            times.add(Long.toString(System.nanoTime() - started));
        }
        return times.toString();
    }
}
