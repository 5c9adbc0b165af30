package applications;

import static applications.Suite.await;
import static applications.Suite.equal;
import static applications.Suite.result;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import org.redisson.api.RLock;
import org.redisson.api.RateType;
import org.redisson.api.RedissonClient;

/** Redisson's locks, semaphores and latches, between two clients. The holders are counted outside the store. */
record RedissonLocks(RedissonClient one, RedissonClient other) {
    private static final int HELD_LOCKS = 8;

    void addTo(Suite suite) {
        addHeldLocks(suite);
        addContention(suite);
        suite.check("lock", name -> excludes(one.getLock(name), other.getLock(name)));
        suite.check("fair-lock", name -> excludes(one.getFairLock(name), other.getFairLock(name)));
        suite.check("spin-lock", name -> excludes(one.getSpinLock(name), other.getSpinLock(name)));
        suite.check(
                "multi-lock",
                name -> excludes(one.getMultiLock(one.getLock(name), one.getLock(name + 2)), other.getLock(name + 2)));
        suite.check("read-write-lock", name -> {
            excludes(
                    one.getReadWriteLock(name).readLock(),
                    other.getReadWriteLock(name).writeLock());
            excludes(
                    one.getReadWriteLock(name).writeLock(),
                    other.getReadWriteLock(name).readLock());
        });
        suite.check("fenced-lock", name -> {
            long first = one.getFencedLock(name).lockAndGetToken();
            one.getFencedLock(name).unlock();
            equal(other.getFencedLock(name).lockAndGetToken() > first, true);
            other.getFencedLock(name).unlock();
        });
        suite.check("leased-lock", name -> {
            one.getLock(name).lock(1, SECONDS);
            equal(other.getLock(name).tryLock(Suite.PATIENCE_S, SECONDS), true);
            equal(one.getLock(name).isHeldByCurrentThread(), false);
        });
        suite.check("semaphore", name -> {
            one.getSemaphore(name).trySetPermits(2);
            one.getSemaphore(name).acquire(2);
            var waiter = other.getSemaphore(name).acquireAsync();
            equal(other.getSemaphore(name).tryAcquire(Duration.ofMillis(300)), false);
            one.getSemaphore(name).release(2);
            result(waiter);
            equal(one.getSemaphore(name).availablePermits(), 1);
        });
        suite.check("expiring-permits", name -> {
            var semaphore = one.getPermitExpirableSemaphore(name);
            semaphore.trySetPermits(1);
            var expired = semaphore.acquire(1, SECONDS);
            other.getPermitExpirableSemaphore(name).acquire();
            equal(semaphore.tryRelease(expired), false);
            equal(semaphore.tryAcquire(), null);
        });
        suite.check("latch", name -> {
            one.getCountDownLatch(name).trySetCount(2);
            var waiter = other.getCountDownLatch(name).awaitAsync();
            one.getCountDownLatch(name).countDown();
            equal(other.getCountDownLatch(name).await(300, MILLISECONDS), false);
            one.getCountDownLatch(name).countDown();
            result(waiter);
        });
        suite.check("rate-limiter", name -> {
            one.getRateLimiter(name).trySetRate(RateType.OVERALL, 2, Duration.ofHours(1));
            equal(one.getRateLimiter(name).tryAcquire(2), true);
            equal(other.getRateLimiter(name).tryAcquire(), false);
        });
    }

    private static void checkAlone(boolean isAlone, String lock) {
        if (!isAlone) {
            Suite.abort(new AssertionError("the lock " + lock + " has two holders"));
        }
    }

    private static void excludes(RLock held, RLock wanted) throws Exception {
        held.lock();
        checkAlone(!wanted.tryLock(), wanted.getName());
        var waiter = wanted.lockAsync();
        held.lock();
        held.unlock();
        checkAlone(!waiter.isDone(), wanted.getName());
        held.unlock();
        result(waiter);
        wanted.unlock();
    }

    /** The main thread never releases these locks, so only Redisson's renewals keep them. */
    private void addHeldLocks(Suite suite) {
        for (int number = 0; number < HELD_LOCKS; number++) {
            one.getLock("held" + number).lock();
        }
        var firstExpiry = Instant.now().plusMillis(one.getConfig().getLockWatchdogTimeout() + 2_000);
        var turn = new AtomicInteger();
        Suite.Action intrude = name -> {
            var lock = "held" + turn.getAndIncrement() % HELD_LOCKS;
            checkAlone(!other.getLock(lock).tryLock(), lock);
        };
        suite.load("held-locks", intrude, name -> {
            await("the end of the first lease", () -> Instant.now().isAfter(firstExpiry));
            intrude.run(name);
        });
    }

    private void addContention(Suite suite) {
        var holders = new AtomicInteger();
        for (var client : List.of(one, other)) {
            // The tag has a slot of the first shard, whose leader is killed.
            var lock = client.getLock("contended{3}");
            Suite.Action hold = name -> {
                lock.lock();
                checkAlone(holders.incrementAndGet() == 1, lock.getName());
                try {
                    client.getBucket(name).set(name);
                } finally {
                    holders.decrementAndGet();
                }
                // An earlier step may have failed while it held the lock.
                do {
                    lock.unlock();
                } while (lock.isHeldByCurrentThread());
            };
            suite.load(
                    client == one ? "first-holder" : "second-holder",
                    hold,
                    name -> equal(client.getBucket(name).get(), name));
        }
    }
}
