#!/usr/bin/env bash
# node-redis 6.4.0 and ioredis 5.8.2 with Redis 8.8.0 and two sentinels. Needs micromamba, node and npm.
#
# The primary works. The first sentinel has a wrong password for it, and so reports it as subjectively down. The second sees it as healthy.
#
# Seen: node-redis asks only the first sentinel, again and again, and connect() fails with "no valid master node". It connects if the
# same two sentinels are listed in the other order. ioredis connects in both orders.
# Expected by most: one sentinel's opinion is "subjective", and a client with several sentinels does not depend on the first.
set -euo pipefail
dir=$(mktemp -d)
pids=()
trap 'kill "${pids[@]}" 2>/dev/null || true; wait; rm -rf "$dir"' EXIT

npm install --silent --prefix "$dir" redis@6.4.0 ioredis@5.8.2
micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
PATH=$dir/redis/bin:$PATH
cd "$dir"

free_port() { node -e 'const s = net.createServer().listen(0, () => { console.log(String(s.address().port)); s.close(); })'; }
await() { until [[ $(redis-cli -p "$1" "${@:3}" 2>&1) == *$2* ]]; do ((SECONDS < 600)); sleep 0.1; done; }
start() { redis-server "${@:2}" --port "$1" --bind 127.0.0.1 >"$1.log" & pids+=($!); }

primary=$(free_port); start "$primary" --save '' --requirepass right
await "$primary" NOAUTH PING
sentinel() {
    printf 'sentinel %s\n' "monitor db 127.0.0.1 $primary 2" "auth-pass db $2" "down-after-milliseconds db 3000" >"$1.conf"
    start "$1" "$1.conf" --sentinel
}
cut_off=$(free_port); sentinel "$cut_off" wrong
await "$cut_off" s_down SENTINEL MASTER db
healthy=$(free_port); sentinel "$healthy" right
await "$healthy" $'flags\nmaster\n' SENTINEL MASTER db

node - "$cut_off" "$healthy" <<'JS'
const assert = require("assert");
const { createSentinel } = require("redis");
const Redis = require("ioredis");
const [cutOff, healthy] = process.argv.slice(2).map((port) => ({ host: "127.0.0.1", port: Number(port) }));

async function ping(order, sentinels) {
  const client = createSentinel({ name: "db", sentinelRootNodes: sentinels, nodeClientOptions: { password: "right" } });
  client.on("error", () => {});
  const nodeRedis = await client.connect().then(() => client.ping(), (error) => error.message);
  const ioredis = await new Redis({ name: "db", sentinels, password: "right" }).ping();
  console.log(`${order}: node-redis gives "${nodeRedis}", and ioredis "${ioredis}"`);
  return [nodeRedis, ioredis];
}

(async () => {
  assert.deepEqual(await ping("cut-off sentinel first", [cutOff, healthy]), ["no valid master node", "PONG"]);
  assert.deepEqual(await ping("healthy sentinel first", [healthy, cutOff]), ["PONG", "PONG"]);
  process.exit(0);
})();
JS
