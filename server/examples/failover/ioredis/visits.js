// Counts visits with ioredis, and follows a failover. See docs/operations/failover-clients.md.

const Redis = require("ioredis");
const { setTimeout: sleep } = require("node:timers/promises");

const primary = new Redis({
  name: "mymaster",
  sentinels: [7001, 7002, 7003].map((port) => ({ host: "127.0.0.1", port })),
  failoverDetector: true, // frozen host
  sentinelCommandTimeout: 1000, // frozen host
});
primary.on("error", (error) => console.error(error.message));
primary.on("end", () => primary.connect().catch(() => {})); // frozen host

[0, 1, 2].forEach(async (worker) => {
  for (;;) {
    try {
      console.log(worker, "ok", await primary.get("visits"), await primary.incr("visits"));
    } catch (error) {
      console.log(worker, "failed", error.message);
    }
    await sleep(250);
  }
});
