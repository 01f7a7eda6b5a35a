// BullMQ in database 0, while a cache floods database 1: which eviction policies keep the jobs? argv is the port.
"use strict";

const assert = require("assert");
const { Queue, Worker } = require("bullmq");
const { closeAll, connect, until } = require("../clients/apps/checks");

const JOBS = 500;
// Each flood writes 40 MB, in pipelines of 100 pages.
const MAXMEMORY = "16mb";
const PAGE = "x".repeat(4000);
const PIPELINES = 100;

const port = Number(process.argv[2]);
const connection = { host: "127.0.0.1", port, db: 0 };
const cache = connect(port, { db: 1 });

// Fills the cache. Returns the number of writes that the server has refused.
async function flood(prefix, pipelines) {
  let refused = 0;
  for (let round = 0; round < pipelines; round++) {
    const pipeline = cache.pipeline();
    for (let n = 0; n < 100; n++) pipeline.set(`${prefix}:${round}:${n}`, PAGE);
    refused += (await pipeline.exec()).filter(([error]) => error).length;
  }
  return refused;
}

// Jobs wait in the queue during one flood, and a worker runs them during a second one.
async function run(policy, policyByDatabase) {
  await cache.flushall();
  await cache.config("RESETSTAT");
  await cache.config("SET", "maxmemory", MAXMEMORY, "maxmemory-policy", policy);
  await cache.config("SET", "maxmemory-policy-db", policyByDatabase);

  const queue = new Queue("mail", { connection });
  await queue.addBulk([...Array(JOBS).keys()].map((n) => ({ name: "send", data: { n } })));
  let refused = await flood("before", PIPELINES);

  const done = new Set();
  const worker = new Worker("mail", async ({ data }) => void done.add(data.n), { connection, concurrency: 8 });
  // A worker reports an error for each job of which only a part was evicted.
  worker.on("error", () => {});
  refused += await flood("during", PIPELINES);
  const isDrained = async () => (await queue.getJobCountByTypes("waiting", "active")) === 0;
  if (policyByDatabase) await until(isDrained, "the worker runs all jobs");
  await worker.close();
  // These have lost their data.
  done.delete(undefined);

  const waiting = await queue.getWaitingCount();
  await queue.close();
  const evicted = Number(/evicted_keys:(\d+)/.exec(await cache.info("stats"))[1]);
  const result = { completed: done.size, waiting, refused, evicted };
  console.log(`${policy} "${policyByDatabase}": ${JSON.stringify(result)}`);
  return result;
}

async function main() {
  const shared = await run("allkeys-lru", "");
  assert.ok(shared.completed + shared.waiting < JOBS, "one policy for all databases loses jobs");

  const separate = await run("noeviction", "1 allkeys-s3fifo");
  assert.strictEqual(separate.completed, JOBS);
  assert.strictEqual(separate.refused, 0);
  assert.ok(separate.evicted > 10000, "the cache was full");

  closeAll();
  console.log("all is well");
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
