package example;

import java.util.concurrent.locks.LockSupport;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.event.EventListener;
import org.springframework.dao.DataAccessException;
import org.springframework.data.redis.connection.stream.MapRecord;
import org.springframework.data.redis.connection.stream.StreamOffset;
import org.springframework.data.redis.stream.StreamMessageListenerContainer;
import org.springframework.data.redis.stream.StreamMessageListenerContainer.StreamReadRequest;
import org.springframework.data.redis.stream.Subscription;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.session.data.redis.RedisIndexedSessionRepository;
import org.springframework.session.data.redis.config.annotation.web.http.EnableRedisIndexedHttpSession;
import org.springframework.session.events.SessionCreatedEvent;

/** Joins the guide's program, and checks what the guide says about Spring Session and about quiet streams. */
@Configuration
@EnableRedisIndexedHttpSession
@EnableScheduling
public class MoreWorkers {
    private final RedisIndexedSessionRepository sessions;

    MoreWorkers(RedisIndexedSessionRepository sessions) {
        this.sessions = sessions;
    }

    @Scheduled(fixedDelay = 250)
    void logIn() {
        try {
            sessions.save(sessions.createSession());
        } catch (DataAccessException error) {
            System.out.println("3 failed " + error.getMessage());
        }
    }

    /** The event arrives through Spring Session's own subscription. */
    @EventListener
    void onLogin(SessionCreatedEvent event) {
        System.out.println("3 ok " + event.getSessionId());
    }

    /** Nothing is added to this stream, so each read blocks for the whole poll timeout. */
    @Bean
    Subscription quietStream(StreamMessageListenerContainer<String, MapRecord<String, String, String>> streams) {
        var request = StreamReadRequest.builder(StreamOffset.latest("quiet"))
            .cancelOnError(error -> false)
            .errorHandler(error -> {
                System.out.println("4 failed " + error.getMessage());
                LockSupport.parkNanos(250_000_000);
            });
        return streams.register(request.build(), entry -> {});
    }
}
