package example;

import java.util.*;
import java.util.concurrent.locks.LockSupport;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.dao.DataAccessException;
import org.springframework.data.redis.annotation.RedisListener;
import org.springframework.data.redis.connection.RedisConnection;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.connection.stream.*;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.stream.*;
import org.springframework.data.redis.stream.StreamMessageListenerContainer.StreamReadRequest;

/** A counter, a subscriber and a stream reader that follow a failover. See docs/operations/failover-clients.md. */
@SpringBootApplication
public class Visits {
    static List<Object> countVisit(RedisConnection connection) {
        connection.multi();
        connection.stringCommands().incr("visits".getBytes());
        return connection.exec();
    }

    @RedisListener(topic = "news")
    void onNews(String news) {
        System.out.println("1 ok " + news);
    }

    @Bean(initMethod = "start")
    StreamMessageListenerContainer<String, MapRecord<String, String, String>> streams(RedisConnectionFactory factory) {
        return StreamMessageListenerContainer.create(factory);
    }

    @Bean
    Subscription orders(StreamMessageListenerContainer<String, MapRecord<String, String, String>> streams, StringRedisTemplate primary) {
        if (!primary.hasKey("orders")) {
            primary.opsForStream().createGroup("orders", "packers");
        }

        var request = StreamReadRequest.builder(StreamOffset.create("orders", ReadOffset.lastConsumed()))
            .cancelOnError(error -> false)
            .errorHandler(error -> {
                System.out.println("2 failed " + error.getMessage());
                LockSupport.parkNanos(250_000_000);
            })
            .consumer(Consumer.from("packers", "ann"))
            .autoAcknowledge(false);
        return streams.register(request.build(), order -> {
            System.out.println("2 ok " + order.getValue());
            primary.opsForStream().acknowledge("packers", order);
        });
    }

    public static void main(String[] args) throws InterruptedException {
        var primary = SpringApplication.run(Visits.class).getBean(StringRedisTemplate.class);
        while (true) {
            try {
                System.out.println("0 ok " + primary.opsForValue().get("visits") + " " + primary.execute(Visits::countVisit));
                primary.convertAndSend("news", "a visitor");
                primary.opsForStream().add("orders", Map.of("item", "tea"));
            } catch (DataAccessException error) {
                System.out.println("0 failed " + error.getMessage());
            }
            Thread.sleep(250);
        }
    }
}
