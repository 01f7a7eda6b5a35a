import java.util.List;
import org.redisson.Redisson;
import org.redisson.api.RScript;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import org.redisson.config.ReadMode;

class RedissonRequests extends Requests {
    private final RedissonClient client;

    RedissonRequests(boolean once) {
        var config = new Config();
        var servers = config.useSentinelServers()
            .setMasterName("mymaster")
            .addSentinelAddress("redis://127.0.0.1:7001", "redis://127.0.0.1:7002", "redis://127.0.0.1:7003")
            .setReadMode(ReadMode.MASTER);
        if (once) {
            servers.setRetryAttempts(0);
        }
        client = Redisson.create(config);
    }

    void incr(String key) {
        client.getAtomicLong(key).incrementAndGet();
    }

    void batch(String key) {
        var batch = client.createBatch();
        batch.getAtomicLong(key).incrementAndGetAsync();
        batch.getAtomicLong(key).getAsync();
        batch.execute();
    }

    void script(String key) {
        client.getScript().eval(RScript.Mode.READ_WRITE, SCRIPT, RScript.ReturnType.LONG, List.of(key));
    }

    void watch(String key) {
        throw new UnsupportedOperationException("Redisson has no WATCH");
    }

    public static void main(String[] args) {
        new RedissonRequests(args[0].equals("once")).serve();
    }
}
