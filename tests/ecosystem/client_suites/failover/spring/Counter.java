package example;

import java.util.List;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.dao.DataAccessException;
import org.springframework.data.redis.connection.RedisConnection;
import org.springframework.data.redis.core.StringRedisTemplate;

/** An application that has only `application.yaml`, and none of the guide's beans. */
@SpringBootApplication
public class Counter {
    static List<Object> countVisit(RedisConnection connection) {
        connection.multi();
        connection.stringCommands().incr("visits".getBytes());
        return connection.exec();
    }

    public static void main(String[] args) throws InterruptedException {
        var primary = SpringApplication.run(Counter.class).getBean(StringRedisTemplate.class);
        while (true) {
            try {
                System.out.println("ok " + primary.opsForValue().get("visits") + " " + primary.execute(Counter::countVisit));
            } catch (DataAccessException error) {
                System.out.println("failed " + error.getMessage());
            }
            Thread.sleep(250);
        }
    }
}
