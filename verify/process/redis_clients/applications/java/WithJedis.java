package applications;

import static applications.Suite.equal;

import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.stream.LongStream;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.Response;
import redis.clients.jedis.UnifiedJedis;

/** Jedis' pooled clients. */
final class WithJedis {
    private static UnifiedJedis connect(Target target) {
        var login = DefaultJedisClientConfig.builder()
                .user(target.user())
                .password(target.password())
                .build();
        var nodes = new LinkedHashSet<HostAndPort>();
        target.addresses().forEach(address -> nodes.add(HostAndPort.from(address.getAuthority())));
        return switch (target.mode()) {
            case PLAIN ->
                RedisClient.builder()
                        .hostAndPort(nodes.iterator().next())
                        .clientConfig(login)
                        .build();
            case CLUSTER ->
                RedisClusterClient.builder().nodes(nodes).clientConfig(login).build();
            case SENTINEL ->
                RedisSentinelClient.builder()
                        .masterName(Target.MASTER)
                        .sentinels(nodes)
                        .sentinelClientConfig(login)
                        .clientConfig(login)
                        .build();
        };
    }

    static void addTo(Suite suite, Target target) {
        var jedis = connect(target);
        suite.load("jedis", name -> jedis.set(name, name), name -> equal(jedis.get(name), name));
        suite.check("jedis-pipeline", name -> {
            // A pipeline follows no redirection, so single commands refresh the slots first.
            LongStream.range(0, 12).forEach(number -> jedis.exists(name + number));
            try (var pipeline = jedis.pipelined()) {
                var sums = LongStream.range(0, 12)
                        .mapToObj(number -> pipeline.incrBy(name + number, number))
                        .toList();
                pipeline.sync();
                equal(
                        sums.stream().map(Response::get).toList(),
                        LongStream.range(0, 12).boxed().toList());
            }
        });
        suite.check("jedis-script", name -> {
            var script = jedis.scriptLoad("return redis.call('RPUSH', KEYS[1], ARGV[1])");
            equal(jedis.evalsha(script, List.of(name), List.of("job")), 1L);
            equal(jedis.blpop(1, name), List.of(name, "job"));
        });
        suite.check("jedis-dump", name -> {
            jedis.hset(name, "name", "ann");
            jedis.restore(name + 2, 60_000, jedis.dump(name));
            equal(jedis.hgetAll(name + 2), Map.of("name", "ann"));
            equal(jedis.ttl(name + 2) > 0, true);
        });
    }
}
