// BullMQ runs a delayed job and a retry without waiting for them. Mocking `Date` needs Node 20.11 or later.
const assert = require("node:assert");
const { once } = require("node:events");
const test = require("node:test");
const { setTimeout } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");
const Redis = require("ioredis");
const { startServer } = require("./test-server.js");

const HOUR = 3600_000;

test("a delayed job and its retry run when the clock reaches them", { timeout: 120_000 }, async (t) => {
  const server = await startServer();
  const connection = { host: server.host, port: server.port };
  const redis = new Redis(connection);

  // BullMQ takes the time from Date.now(), and waits for it in a blocking command. So both clocks must move.
  const start = Date.now();
  t.mock.timers.enable({ apis: ["Date"], now: start });
  await redis.call("TEST.CLOCK", "FREEZE", start);

  const advance = async (ms) => {
    // A timeout that the worker has computed, but not sent yet, would start only after the jump.
    while (!(await redis.info("clients")).includes("blocked_clients:1")) await setTimeout(5);
    t.mock.timers.tick(ms);
    await redis.call("TEST.CLOCK", "ADVANCE", ms);
  };

  const runs = [];
  const failOnce = async () => {
    runs.push(Date.now() - start);
    if (runs.length === 1) throw new Error("the mail server is down");
  };
  const queue = new Queue("mail", { connection });
  await queue.add("remind", {}, { delay: 24 * HOUR, attempts: 2, backoff: { type: "fixed", delay: HOUR } });
  const worker = new Worker("mail", failOnce, { connection });
  t.after(() => Promise.all([worker.close(), queue.close(), redis.quit()]).finally(server.stop));

  await advance(23 * HOUR);
  await Promise.all([once(worker, "failed"), advance(HOUR)]);
  await Promise.all([once(worker, "completed"), advance(HOUR)]);

  assert.deepEqual(runs, [24 * HOUR, 25 * HOUR]);
});
