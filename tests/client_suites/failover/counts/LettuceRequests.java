import ch.qos.logback.classic.LoggerContext;
import io.lettuce.core.ClientOptions;
import io.lettuce.core.ClientOptions.DisconnectedBehavior;
import java.time.Duration;
import org.slf4j.LoggerFactory;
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

        var settings = LettuceClientConfiguration.builder();
        if (once) {
            // The options of the guide for clients. The timeout is longer, so that a late reply still arrives.
            var options = ClientOptions.builder().autoReconnect(false).disconnectedBehavior(DisconnectedBehavior.ACCEPT_COMMANDS);
            settings.clientOptions(options.build()).commandTimeout(Duration.ofSeconds(15));
        }

        factory = new LettuceConnectionFactory(members, settings.build());
        factory.setValidateConnection(once);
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

    void script(String key) {
        try (var connection = factory.getConnection()) {
            connection.scriptingCommands().eval(SCRIPT.getBytes(), ReturnType.INTEGER, 1, key.getBytes());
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
