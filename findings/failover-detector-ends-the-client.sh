#!/usr/bin/env bash
# ioredis 5.8.2 with Redis 8.8.0 and two sentinels. Needs micromamba, node and npm.
#
# A client loses its connection to the primary, and asks the first sentinel for the address. While it waits for the answer, the second
# sentinel completes a failover and publishes +switch-master.
#
# Seen: a client with default options reconnects. A client with `failoverDetector: true` goes to the status "end", never reconnects,
# and rejects every command with "Connection is closed."
# Expected by most: the option that is meant to notice failovers sooner does not make the client give up after one.
set -euo pipefail
dir=$(mktemp -d)
pids=()
trap 'kill -9 "${pids[@]}" 2>/dev/null || true; wait 2>/dev/null; rm -rf "$dir"' EXIT

npm install --silent --prefix "$dir" ioredis@5.8.2
micromamba create -q -y -p "$dir/redis" -c conda-forge redis-server=8.8.0 >/dev/null
PATH=$dir/redis/bin:$PATH
cd "$dir"

free_port() { node -e 'const s = net.createServer().listen(0, () => { console.log(String(s.address().port)); s.close(); })'; }
await() { until [[ $(redis-cli -p "$1" "${@:3}" 2>&1) == *$2* ]]; do ((SECONDS < 600)); sleep 0.1; done; }
start() { redis-server "${@:2}" --port "$1" --bind 127.0.0.1 >"$1.log" & pids+=($!); await "$1" PONG PING; }

primary=$(free_port); start "$primary" --save '' --repl-diskless-sync-delay 0
start "$(free_port)" --save '' --replicaof 127.0.0.1 "$primary"
await "$primary" state=online INFO replication
sentinels=()
for _ in 1 2; do
    port=$(free_port)
    echo "sentinel monitor db 127.0.0.1 $primary 2" >"$port.conf"
    start "$port" "$port.conf" --sentinel
    await "$port" $'master-link-status\nok' SENTINEL REPLICAS db
    sentinels+=("$port")
done

node - "$primary" "${sentinels[@]}" "${pids[2]}" <<'JS'
const assert = require("assert");
const { once } = require("events");
const { setTimeout: sleep } = require("timers/promises");
const Redis = require("ioredis");
const [primary, first, second, pidOfFirst] = process.argv.slice(2).map(Number);

(async () => {
  const options = () => ({ name: "db", sentinels: [first, second].map((port) => ({ host: "127.0.0.1", port })) });
  const clients = { default: new Redis(options()), failoverDetector: new Redis({ ...options(), failoverDetector: true }) };
  Object.values(clients).forEach((client) => client.on("error", () => {}));
  await once(clients.failoverDetector, "failoverSubscribed");
  await Promise.all(Object.values(clients).map((client) => client.ping()));

  // The first sentinel is slow to answer, so the clients are still asking it when the failover ends.
  process.kill(pidOfFirst, "SIGSTOP");
  const listener = new Redis(second, "127.0.0.1");
  await listener.subscribe("+switch-master");
  await new Redis(primary, "127.0.0.1").client("KILL", "TYPE", "normal");
  await sleep(1000);
  await Promise.all([once(listener, "message"), new Redis(second, "127.0.0.1").sentinel("FAILOVER", "db")]);
  await sleep(1000);
  process.kill(pidOfFirst, "SIGCONT");
  await sleep(5000);

  const seen = {};
  for (const [name, client] of Object.entries(clients)) {
    seen[name] = [await client.ping().catch((error) => error.message), client.status];
    console.log(`${name}: PING gives "${seen[name][0]}", and the status is "${seen[name][1]}"`);
  }
  assert.deepEqual(seen, { default: ["PONG", "ready"], failoverDetector: ["Connection is closed.", "end"] });
  process.exit(0);
})();
JS
