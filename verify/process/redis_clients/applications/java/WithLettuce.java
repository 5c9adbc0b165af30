package applications;

import static applications.Suite.await;
import static applications.Suite.equal;

import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.ScanArgs;
import io.lettuce.core.ScanIterator;
import io.lettuce.core.ScriptOutputType;
import io.lettuce.core.TrackingArgs;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.api.sync.RedisAdvancedClusterCommands;
import io.lettuce.core.cluster.api.sync.RedisClusterCommands;
import io.lettuce.core.support.caching.CacheAccessor;
import io.lettuce.core.support.caching.ClientSideCaching;
import java.util.List;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Collectors;
import java.util.stream.IntStream;

/** Lettuce's commands and its cache. */
final class WithLettuce {
    private static RedisURI withLogin(RedisURI.Builder builder, Target target) {
        return (target.user() == null ? builder : builder.withAuthentication(target.user(), target.password())).build();
    }

    private static List<RedisURI> nodes(Target target) {
        return target.addresses().stream()
                .map(address -> withLogin(RedisURI.Builder.redis(address.getHost(), address.getPort()), target))
                .toList();
    }

    /** The only server, or Sentinel's master. */
    static RedisURI master(Target target) {
        if (target.mode() == Target.Mode.PLAIN) {
            return nodes(target).get(0);
        }
        var builder = RedisURI.builder().withSentinelMasterId(Target.MASTER);
        nodes(target).forEach(builder::withSentinel);
        return withLogin(builder, target);
    }

    // Applications still use this cache.
    @SuppressWarnings("deprecation")
    static void addTo(Suite suite, Target target) {
        if (target.mode() == Target.Mode.CLUSTER) {
            addCommands(
                    suite, RedisClusterClient.create(nodes(target)).connect().sync());
            return;
        }
        var client = RedisClient.create(master(target));
        var writer = client.connect().sync();
        addCommands(suite, writer);
        suite.check("lettuce-cache", name -> {
            var cache = new ConcurrentHashMap<String, String>();
            writer.set(name, "old");
            try (var cached = ClientSideCaching.enable(
                    CacheAccessor.forMap(cache), client.connect(), TrackingArgs.Builder.enabled())) {
                await("a cached value", () -> cached.get(name).equals("old") && cache.containsKey(name));
                writer.set(name, "new");
                await("the invalidation", () -> cached.get(name).equals("new"));
            }
        });
    }

    private static void addCommands(Suite suite, RedisClusterCommands<String, String> redis) {
        suite.load("lettuce", name -> redis.set(name, name), name -> equal(redis.get(name), name));
        suite.check("lettuce-scan", name -> {
            var values =
                    IntStream.range(0, 30).boxed().collect(Collectors.toMap(number -> name + number, String::valueOf));
            redis.mset(values);
            // Lettuce's scan waits for each master, even for a failed master without slots.
            if (!(suite.isAfterFault() && redis instanceof RedisAdvancedClusterCommands)) {
                var found = ScanIterator.scan(redis, ScanArgs.Builder.matches(name + "*"));
                equal(found.stream().collect(Collectors.toSet()), values.keySet());
            }
            equal(redis.del(values.keySet().toArray(String[]::new)), 30L);
        });
        suite.check("lettuce-script", name -> {
            equal(redis.eval("return redis.call('ZADD', KEYS[1], 1.5, 'ann')", ScriptOutputType.INTEGER, name), 1L);
            equal(redis.bzpopmin(1, name).getValue().getScore(), 1.5);
        });
    }
}
