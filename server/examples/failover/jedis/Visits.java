package example;

import java.util.LinkedHashSet;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.exceptions.JedisException;

/** Counts visits with Jedis, and follows a failover. See docs/operations/failover-clients.md. */
public class Visits {
    public static void main(String[] args) throws InterruptedException {
        var members = new LinkedHashSet<HostAndPort>();
        for (int port : new int[] {7001, 7002, 7003}) {
            members.add(new HostAndPort("127.0.0.1", port));
        }
        var primary = RedisSentinelClient.builder().masterName("mymaster").sentinels(members).build();

        while (true) {
            try {
                System.out.println("ok " + primary.get("visits") + " " + primary.incr("visits"));
            } catch (JedisException error) {
                System.out.println("failed " + error.getMessage());
            }
            Thread.sleep(250);
        }
    }
}
