package example;

import io.github.bucket4j.BucketConfiguration;
import io.github.bucket4j.redis.lettuce.Bucket4jLettuce;
import io.lettuce.core.RedisClient;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.locks.LockSupport;
import org.springframework.boot.ApplicationRunner;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.event.EventListener;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.connection.stream.StreamOffset;
import org.springframework.data.redis.core.ReactiveStringRedisTemplate;
import org.springframework.data.redis.core.RedisKeyExpiredEvent;
import org.springframework.data.redis.core.RedisKeyValueAdapter.EnableKeyspaceEvents;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.repository.configuration.EnableRedisRepositories;
import org.springframework.data.redis.stream.StreamReceiver;
import org.springframework.integration.config.EnableIntegration;
import org.springframework.integration.redis.inbound.RedisInboundChannelAdapter;
import org.springframework.integration.redis.inbound.RedisQueueMessageDrivenEndpoint;
import org.springframework.messaging.MessageChannel;
import reactor.util.retry.Retry;

/** Joins the guide's program with parts that get their connections in other ways. None of them knows of the guide's settings. */
@Configuration
@EnableIntegration
@EnableRedisRepositories(enableKeyspaceEvents = EnableKeyspaceEvents.ON_STARTUP)
public class OtherParts {
    static void succeed(int worker) {
        System.out.println(worker + " ok ");
    }

    static void fail(int worker, Throwable error) {
        System.out.println(worker + " failed " + error);
    }

    static MessageChannel reportsAs(int worker) {
        return (message, timeout) -> {
            succeed(worker);
            return true;
        };
    }

    static ApplicationRunner repeat(int worker, Runnable request) {
        return arguments -> new Thread(() -> {
            while (true) {
                try {
                    request.run();
                } catch (RuntimeException error) {
                    fail(worker, error);
                }
                LockSupport.parkNanos(250_000_000);
            }
        }).start();
    }

    @Bean
    ApplicationRunner reactiveSubscriber(ReactiveStringRedisTemplate template) {
        return arguments -> template.listenToChannel("news").subscribe(news -> succeed(5), error -> fail(5, error));
    }

    /** It opens a connection for each read, and ends if that fails. So it needs a retry at Spring's defaults too. */
    @Bean
    ApplicationRunner reactiveStreamReader(LettuceConnectionFactory factory) {
        var orders = StreamReceiver.create(factory).receive(StreamOffset.latest("orders"));
        var retry = Retry.fixedDelay(Long.MAX_VALUE, Duration.ofMillis(250));
        return arguments -> orders.doOnError(error -> fail(6, error)).retryWhen(retry).subscribe(order -> succeed(6));
    }

    /** The adapter has a listener container of its own, which is no bean. */
    @Bean
    RedisInboundChannelAdapter channelAdapter(LettuceConnectionFactory factory) {
        var adapter = new RedisInboundChannelAdapter(factory);
        adapter.setTopics("news");
        adapter.setOutputChannel(reportsAs(7));
        return adapter;
    }

    /** The adapter waits for jobs with a blocking command. */
    @Bean
    RedisQueueMessageDrivenEndpoint queueAdapter(LettuceConnectionFactory factory) {
        var adapter = new RedisQueueMessageDrivenEndpoint("jobs", factory);
        adapter.setSerializer(null);
        adapter.setOutputChannel(reportsAs(8));
        return adapter;
    }

    @Bean
    ApplicationRunner addJobs(StringRedisTemplate template) {
        return repeat(8, () -> template.opsForList().leftPush("jobs", "job"));
    }

    /** The repositories subscribe through the connection factory of a template. */
    @EventListener
    void onExpiry(RedisKeyExpiredEvent<?> event) {
        succeed(9);
    }

    @Bean
    ApplicationRunner addShortLivedKeys(StringRedisTemplate template) {
        return repeat(9, () -> template.opsForValue().set("offer:" + UUID.randomUUID(), "tea", Duration.ofMillis(50)));
    }

    /** Bucket4j opens one connection with Lettuce's own client, and keeps it. */
    @Bean
    ApplicationRunner rateLimiter(LettuceConnectionFactory factory) {
        var buckets = Bucket4jLettuce.casBasedBuilder((RedisClient) factory.getRequiredNativeClient()).build();
        var limit = BucketConfiguration.builder().addLimit(rate -> rate.capacity(100).refillGreedy(100, Duration.ofSeconds(1)));
        var bucket = buckets.builder().build("rate".getBytes(), limit::build);
        return repeat(10, () -> {
            bucket.tryConsume(1);
            succeed(10);
        });
    }
}
