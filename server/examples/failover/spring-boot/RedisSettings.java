package example;

import static java.util.concurrent.TimeUnit.SECONDS;

import io.lettuce.core.*;
import io.lettuce.core.protocol.*;
import io.lettuce.core.resource.*;
import io.netty.channel.*;
import io.netty.channel.group.*;
import io.netty.util.concurrent.GlobalEventExecutor;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.concurrent.Future;
import java.util.function.BooleanSupplier;
import org.springframework.boot.data.redis.autoconfigure.ClientResourcesBuilderCustomizer;
import org.springframework.context.annotation.*;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import reactor.core.Disposable;
import reactor.core.scheduler.Schedulers;

/** Together with application.yaml, makes Lettuce follow a failover and send each write once. */
@Configuration
public class RedisSettings implements ClientResourcesBuilderCustomizer, NettyCustomizer {
    private final ChannelGroup channels = new DefaultChannelGroup(GlobalEventExecutor.INSTANCE);
    private InetSocketAddress primary;

    @Override
    public void customize(ClientResources.Builder resources) {
        resources.nettyCustomizer(this).reconnectDelay(Delay.constant(Duration.ofMillis(500)));
    }

    @Override
    public void afterChannelInitialized(Channel channel) {
        channels.add(channel);
        channel.pipeline().addLast(new Guard(channel));
    }

    /** A frozen host closes nothing, so this closes the connections to a primary that has been replaced. */
    @Bean(destroyMethod = "dispose")
    Disposable leaveFormerPrimary(LettuceConnectionFactory factory) {
        var name = factory.getSentinelConfiguration().getMaster().getName();
        return Schedulers.boundedElastic().schedulePeriodically(() -> {
            try (var member = ((RedisClient) factory.getRequiredNativeClient()).connectSentinel()) {
                var named = (InetSocketAddress) member.sync().getMasterAddrByName(name);
                var former = primary;
                primary = new InetSocketAddress(named.getHostString(), named.getPort());
                if (former != null && !former.equals(primary)) {
                    channels.close(channel -> former.equals(channel.remoteAddress()));
                }
            } catch (RuntimeException noPrimaryYet) {
                // The next attempt is a second away.
            }
        }, 0, 1, SECONDS);
    }

    /** Keeps Lettuce from resending writes, from resuming a transaction, and from waiting for a frozen member. */
    static class Guard extends ChannelOutboundHandlerAdapter {
        private final Future<?> handshake;
        private boolean inTransaction;

        Guard(Channel channel) {
            handshake = channel.pipeline().get(RedisHandshakeHandler.class).channelInitialized().toCompletableFuture();
            var lettuce = channel.pipeline().get(CommandHandler.class);
            channel.closeFuture().addListener(closed -> {
                for (var command : lettuce.getStack()) {
                    var type = command.getType();
                    if (!ReadOnlyCommands.isReadOnlyCommand(type) && !type.toString().matches("XREADGROUP|.*SUBSCRIBE")) {
                        command.completeExceptionally(new RedisConnectionException("No reply. The command may have run."));
                    }
                }
                if (inTransaction) {
                    ((DefaultEndpoint) lettuce.getEndpoint()).closeAsync();
                }
            });
        }

        @Override
        public void write(ChannelHandlerContext context, Object message, ChannelPromise promise) {
            if (message instanceof RedisCommand<?, ?, ?> command) {
                switch (command.getType().toString()) {
                    case "WATCH", "MULTI" -> inTransaction = true;
                    case "UNWATCH", "EXEC", "DISCARD" -> inTransaction = false;
                    case "HELLO" -> closeIfLate(context, handshake::isDone);
                    case "SENTINEL" -> closeIfLate(context, command::isDone);
                }
            }
            context.write(message, promise);
        }

        private void closeIfLate(ChannelHandlerContext context, BooleanSupplier isDone) {
            context.executor().schedule(() -> isDone.getAsBoolean() ? null : context.close(), 1, SECONDS);
        }
    }
}
