import ch.qos.logback.classic.LoggerContext;
import example.RedisSettings;
import io.lettuce.core.resource.ClientResources;
import java.nio.ByteBuffer;
import org.slf4j.LoggerFactory;
import org.springframework.data.redis.connection.ReactiveRedisConnection;
import org.springframework.data.redis.connection.RedisSentinelConfiguration;
import org.springframework.data.redis.connection.ReturnType;
import org.springframework.data.redis.connection.lettuce.LettuceClientConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;

/** Lettuce, as Spring uses it. */
class LettuceRequests extends Requests {
    private final LettuceConnectionFactory factory;

    LettuceRequests(boolean once) {
        var members = new RedisSentinelConfiguration().master("mymaster");
        for (int port : new int[] {7001, 7002, 7003}) {
            members.sentinel("127.0.0.1", port);
        }

        var resources = ClientResources.builder();
        if (once) {
            new RedisSettings().customize(resources);
        }

        var settings = LettuceClientConfiguration.builder().clientResources(resources.build());
        factory = new LettuceConnectionFactory(members, settings.build());
        // Otherwise, the connection for reactive commands would be opened only in the middle of a trial.
        factory.setEagerInitialization(true);
        factory.start();
    }

    void incr(String key) {
        try (var connection = factory.getConnection()) {
            connection.stringCommands().incr(key.getBytes());
        }
    }

    void batch(String key) {
        try (var connection = factory.getConnection()) {
            connection.openPipeline();
            connection.stringCommands().incr(key.getBytes());
            connection.stringCommands().get(key.getBytes());
            connection.closePipeline();
        }
    }

    /** Takes the path of the reactive templates. */
    void script(String key) {
        try (ReactiveRedisConnection connection = factory.getReactiveConnection()) {
            var script = ByteBuffer.wrap(SCRIPT.getBytes());
            connection.scriptingCommands().eval(script, ReturnType.INTEGER, 1, ByteBuffer.wrap(key.getBytes())).blockLast();
        }
    }

    void watch(String key) {
        try (var connection = factory.getConnection()) {
            // Only in a transaction does the write use the same connection as WATCH.
            connection.multi();
            connection.stringCommands().set(key.getBytes(), "old".getBytes());
            connection.exec();

            connection.watch(key.getBytes());
            pause();
            connection.multi();
            connection.stringCommands().set(key.getBytes(), "overwritten".getBytes());
            connection.exec();
        }
    }

    public static void main(String[] args) {
        // The log would go to the standard output, between the answers.
        ((LoggerContext) LoggerFactory.getILoggerFactory()).reset();
        new LettuceRequests(args[0].equals("once")).serve();
    }
}
