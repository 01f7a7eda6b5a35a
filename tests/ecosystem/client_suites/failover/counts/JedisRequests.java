import java.util.Set;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisSentinelClient;

class JedisRequests extends Requests {
    private final RedisSentinelClient client = RedisSentinelClient.builder()
        .masterName("mymaster")
        .sentinels(Set.of(member(7001), member(7002), member(7003)))
        .build();

    private static HostAndPort member(int port) {
        return new HostAndPort("127.0.0.1", port);
    }

    void incr(String key) {
        client.incr(key);
    }

    void batch(String key) {
        try (var batch = client.pipelined()) {
            batch.incr(key);
            batch.get(key);
        }
    }

    void script(String key) {
        client.eval(SCRIPT, 1, key);
    }

    void watch(String key) {
        client.set(key, "old");
        try (var transaction = client.transaction(false)) {
            transaction.watch(key);
            pause();
            transaction.multi();
            transaction.set(key, "overwritten");
            transaction.exec();
        }
    }

    public static void main(String[] args) {
        new JedisRequests().serve();
    }
}
