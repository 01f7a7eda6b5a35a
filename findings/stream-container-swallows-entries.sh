#!/usr/bin/env bash
# Spring Data Redis 4.2.1 with Lettuce 7.8.0 and Redis 8.8.0. Needs micromamba, Maven and Java 17.
#
# A StreamMessageListenerContainer reads a quiet stream in a consumer group, and goes on after errors. It has its default poll timeout
# of two seconds, and the connection factory has a command timeout of one second. Nothing fails: the server is up and idle.
#
# Seen: each XREADGROUP times out in the client while it still blocks in the server. An entry that is added then goes to that read,
# and no listener gets it. The server counts it as delivered. With a poll timeout of half a second, the entry arrives.
# Expected by most: Spring adds the time for which a command blocks to its timeout, or closes the connection of a read that it has given up.
set -euo pipefail
dir=$(mktemp -d)
pids=()
trap 'kill "${pids[@]}" 2>/dev/null || true; wait; rm -rf "$dir"' EXIT

micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
PATH=$dir/redis/bin:$PATH
cd "$dir"

cat >pom.xml <<'XML'
<project>
  <modelVersion>4.0.0</modelVersion><groupId>finding</groupId><artifactId>finding</artifactId><version>0</version>
  <dependencies>
    <dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter-data-redis</artifactId><version>4.2.1</version></dependency>
    <dependency><groupId>org.apache.commons</groupId><artifactId>commons-pool2</artifactId><version>2.13.1</version></dependency>
  </dependencies>
</project>
XML
mvn --quiet --batch-mode dependency:copy-dependencies -DoutputDirectory=jars >/dev/null

cat >Reader.java <<'JAVA'
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.lettuce.*;
import org.springframework.data.redis.connection.stream.*;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.stream.StreamMessageListenerContainer;
import org.springframework.data.redis.stream.StreamMessageListenerContainer.*;

public class Reader {
    public static void main(String[] args) throws Exception {
        var server = new RedisStandaloneConfiguration("127.0.0.1", Integer.parseInt(args[0]));
        var factory = new LettuceConnectionFactory(server, LettucePoolingClientConfiguration.builder().commandTimeout(Duration.ofSeconds(1)).build());
        factory.start();
        var redis = new StringRedisTemplate(factory);
        String key = "orders-" + args[1];
        redis.opsForStream().createGroup(key, "packers");

        var options = StreamMessageListenerContainerOptions.builder();
        if (!args[1].equals("default")) {
            options.pollTimeout(Duration.parse(args[1]));
        }
        var container = StreamMessageListenerContainer.create(factory, options.build());
        var received = new AtomicInteger();
        var request = StreamReadRequest.builder(StreamOffset.create(key, ReadOffset.lastConsumed()))
            .cancelOnError(error -> false).errorHandler(error -> {})
            .consumer(Consumer.from("packers", "ann")).autoAcknowledge(false);
        container.register(request.build(), order -> received.incrementAndGet());
        container.start();

        Thread.sleep(5500);
        redis.opsForStream().add(key, Map.of("item", "tea"));
        Thread.sleep(5000);
        long delivered = redis.opsForStream().pending(key, "packers").getTotalPendingMessages();
        System.out.println("delivered: " + delivered + ", received: " + received);
        System.exit(0);
    }
}
JAVA

port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("", 0)); print(s.getsockname()[1])')
redis-server --port "$port" --bind 127.0.0.1 --save '' >redis.log &
pids+=($!)
until [[ $(redis-cli -p "$port" PING 2>&1) == PONG ]]; do ((SECONDS < 1800)); sleep 0.1; done

check() {
    seen=$(java -cp 'jars/*' Reader.java "$port" "$1" | grep '^delivered')
    echo "poll timeout $1: $seen"
    [[ $seen == "$2" ]]
}
check default "delivered: 1, received: 0"
check PT0.5S "delivered: 1, received: 1"
