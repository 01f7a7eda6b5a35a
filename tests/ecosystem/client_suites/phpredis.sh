# Runs the tests of phpredis against a server, a cluster and Sentinel.

. "$(dirname "$0")/lib.sh"
cd redis-5.*/

# One test has a fixed path for the Unix socket, which other programs on this machine may use.
sed -i "s|\"/[a-z]*/redis.sock\"|\"$TMPDIR/redis.sock\"|" tests/RedisTest.php

# The session tests start more PHP processes, and compare their whole output.
export TEST_PHP_ARGS="-d error_reporting=0"

class() {
    group "$1" php -d log_errors=0 tests/TestRedis.php --nocolors --class "$1"
}

server 6379 --unixsocket "$TMPDIR/redis.sock"
sentinel 26379 mymaster 6379 1
sentinel 26380 mymaster 6379 1
await 26379 26380 sentinel sentinels mymaster
class Redis
class RedisSentinel

ports=({7000..7005})
for port in "${ports[@]}"; do
    server "$port" --cluster-enabled yes
done
redis-cli --cluster create "${ports[@]/#/127.0.0.1:}" --cluster-replicas 1 --cluster-yes
for port in "${ports[@]}"; do
    await "$port" cluster_state:ok cluster info
done

mkdir -p tests/nodes
printf '127.0.0.1:%s\n' "${ports[@]}" >tests/nodes/nodemap
class RedisCluster
