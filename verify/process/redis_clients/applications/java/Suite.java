package applications;

import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;

/** Checks that run before and after the fault, and loads that run through it. */
final class Suite {
    /** Deadline of each wait. It exceeds Lettuce's timeout of 60 s. */
    static final long PATIENCE_S = 100;
    /** Consecutive successful steps that show a working client. So many keys reach all shards. */
    private static final int STREAK_MIN = 40;
    /** Steps before the fault. Lettuce notices the loss of a node only if it had a connection there. */
    private static final int WARM_UP_STEPS = 25;

    /** An action that gets an unused name for its keys. */
    interface Action {
        void run(String name) throws Exception;
    }

    private final Map<String, Action> checks = new LinkedHashMap<>();
    private final Map<String, Action> loads = new LinkedHashMap<>();
    private final Semaphore workingLoads = new Semaphore(0);
    private volatile boolean isAfterFault;
    private volatile boolean hasFailed;

    static void equal(Object found, Object expected) {
        if (!Objects.equals(found, expected)) {
            throw new AssertionError("found " + found + ", expected " + expected);
        }
    }

    static void await(String what, Callable<Boolean> condition) throws Exception {
        var deadline = System.nanoTime() + SECONDS.toNanos(PATIENCE_S);
        while (!condition.call()) {
            if (System.nanoTime() > deadline) {
                throw new AssertionError("timed out: " + what);
            }
            Thread.sleep(100);
        }
    }

    static <T> T result(Future<T> future) throws Exception {
        return future.get(PATIENCE_S, SECONDS);
    }

    static void abort(Throwable error) {
        report("the run", error);
        System.exit(1);
    }

    private static void report(String name, Throwable error) {
        System.err.println("FAILED " + name + ": " + error);
        error.printStackTrace();
    }

    boolean isAfterFault() {
        return isAfterFault;
    }

    void check(String name, Action check) {
        checks.put(name, check);
    }

    /** Repeats a step until it works after the fault. Then {@code verify} gets the name of each successful step. */
    void load(String name, Action step, Action verify) {
        loads.put(name, prefix -> {
            var acknowledged = new ArrayList<String>();
            for (int number = 0, streak = 0; streak < STREAK_MIN; number++) {
                var counts = isAfterFault;
                try {
                    step.run(prefix + number);
                    acknowledged.add(prefix + number);
                    workingLoads.release(acknowledged.size() == WARM_UP_STEPS ? 1 : 0);
                    streak += counts ? 1 : 0;
                } catch (Exception error) {
                    System.err.println(prefix + number + ": " + error);
                    streak = 0;
                }
                Thread.sleep(streak == 0 && number >= WARM_UP_STEPS ? 300 : 0);
            }
            for (var key : acknowledged) {
                verify.run(key);
            }
        });
    }

    boolean run() throws Exception {
        finish(start(checks, ":before", 4));
        var running = start(loads, ":", loads.size());
        equal(workingLoads.tryAcquire(loads.size(), PATIENCE_S, SECONDS), true);
        System.out.println("ready");
        System.in.readAllBytes();
        isAfterFault = true;
        finish(running);
        finish(start(checks, ":after", 4));
        System.out.println(checks.size() + " checks twice, and " + loads.size() + " loads");
        return !hasFailed;
    }

    private Map<String, Future<?>> start(Map<String, Action> actions, String suffix, int threads) {
        var pool = Executors.newFixedThreadPool(threads);
        var running = new LinkedHashMap<String, Future<?>>();
        actions.forEach((name, action) -> running.put(name + suffix, pool.submit(() -> {
            action.run(name + suffix);
            return null;
        })));
        pool.shutdown();
        return running;
    }

    private void finish(Map<String, Future<?>> running) {
        var deadline = System.nanoTime() + SECONDS.toNanos(PATIENCE_S + 30);
        running.forEach((name, future) -> {
            try {
                future.get(deadline - System.nanoTime(), NANOSECONDS);
            } catch (Exception error) {
                hasFailed = true;
                report(name, error);
            }
        });
    }
}
