package example;

import org.redisson.Redisson;
import org.redisson.client.RedisException;
import org.redisson.config.Config;
import org.redisson.config.ReadMode;

/** Counts visits with Redisson, and follows a failover. See docs/operations/failover-clients.md. */
public class Visits {
    public static void main(String[] args) throws InterruptedException {
        var config = new Config();
        config.useSentinelServers()
            .setMasterName("mymaster")
            .addSentinelAddress("redis://127.0.0.1:7001", "redis://127.0.0.1:7002", "redis://127.0.0.1:7003")
            .setTimeout(1000).setConnectTimeout(1000) // frozen host
            .setPingConnectionInterval(0) // data port
            .setRetryAttempts(0)
            .setReadMode(ReadMode.MASTER);
        var visits = Redisson.create(config).getAtomicLong("visits");

        while (true) {
            try {
                System.out.println("ok " + visits.get() + " " + visits.incrementAndGet());
            } catch (RedisException error) {
                System.out.println("failed " + error.getMessage());
            }
            Thread.sleep(250);
        }
    }
}
