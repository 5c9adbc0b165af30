package applications;

import org.redisson.config.Config;

/** Runs the libraries through a failover. applications.py describes the arguments. */
final class WithJava {
    public static void main(String[] arguments) throws Exception {
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> Suite.abort(error));
        var target = Target.parse(arguments);
        var suite = new Suite();
        var one = RedissonObjects.connect(target, new Config());
        var other = RedissonObjects.connect(target, new Config());
        new RedissonLocks(one, other).addTo(suite);
        var objects = new RedissonObjects(one, other);
        objects.addTo(suite, target);
        if (!Boolean.getBoolean("onlyRedisson")) {
            WithLettuce.addTo(suite, target);
            WithJedis.addTo(suite, target);
            SpringSessions.addTo(suite, target);
            objects.addExpiryListener(suite);
        }
        System.exit(suite.run() ? 0 : 1);
    }
}
