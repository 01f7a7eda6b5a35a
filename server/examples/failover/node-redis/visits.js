// Counts visits with node-redis, and follows a failover. See docs/operations/failover-clients.md.

const { createSentinel } = require("redis");
const { setTimeout: sleep } = require("node:timers/promises");

const timeouts = { socket: { socketTimeout: 1000, reconnectStrategy: 100 }, pingInterval: 300 }; // frozen host
const primary = createSentinel({
  name: "mymaster",
  sentinelRootNodes: [7001, 7002, 7003].map((port) => ({ host: "127.0.0.1", port })),
  masterPoolSize: 3,
  nodeClientOptions: timeouts, // frozen host
  sentinelClientOptions: timeouts, // frozen host
});
primary.on("error", (error) => console.error(String(error)));

async function work(worker) {
  for (;;) {
    try {
      console.log(worker, "ok", await primary.get("visits"), await primary.incr("visits"));
    } catch (error) {
      console.log(worker, "failed", error.message);
    }
    await sleep(250);
  }
}
primary.connect().then(() => [0, 1, 2].forEach(work));
