# Runs the tests of redis-rb and redis-clustering against a server, Sentinel and a cluster.

. "$(dirname "$0")/lib.sh"
cd redis-rb-*/

RUBYLIB=$(printf '%s:' "$TMPDIR"/redis-*/lib)$PWD/cluster/lib
export RUBYLIB
export REDIS_SOCKET_PATH=$TMPDIR/redis.sock

# The clients' timeout in seconds. The default of 1 is too short for a busy machine.
export TIMEOUT=3

# files GROUP LOAD_PATH GLOB
files() {
    group "$1" ruby -W0 -I"$2" -e 'Dir[ARGV.shift].each { require "./#{_1}" }' "$3" --verbose --seed 1
}

server 6381 --unixsocket "$REDIS_SOCKET_PATH"
files server test 'test/{redis,distributed}/*_test.rb'

server 6382 --replicaof 127.0.0.1 6381
await 6381 state=online info replication
for port in {6400..6402}; do
    sentinel "$port" master1 6381 2
done
for port in {6400..6402}; do
    await "$port" slaves=1,sentinels=3 info sentinel
done
files sentinel test 'test/sentinel/*_test.rb'

ports=({16380..16385})
for port in "${ports[@]}"; do
    server "$port" --cluster-enabled yes --cluster-node-timeout 5000
done
timeout 5m ruby -W0 -r./cluster/test/support/orchestrator -e 'ClusterOrchestrator.new(ARGV).rebuild' \
    "${ports[@]/#/redis://127.0.0.1:}"

# The orchestrator does not wait for the replicas, but some tests need them.
for port in "${ports[@]:0:3}"; do
    await "$port" state=online info replication
done
files cluster cluster/test:test 'cluster/test/*_test.rb'
