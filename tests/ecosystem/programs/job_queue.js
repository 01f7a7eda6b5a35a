// Bull: workers take jobs by Lua scripts; delays, priorities, retries, stalled jobs. argv is the port.
"use strict";

const assert = require("assert");
const events = require("events");
const Queue = require("bull");
const { closeAll, connect, until } = require("../clients/apps/checks");

// Each job that this program waits for adds listeners. Node would warn of them.
events.defaultMaxListeners = 0;

const port = Number(process.argv[2]);
const queues = [];

function open(name, settings) {
  const queue = new Queue(name, { redis: { host: "127.0.0.1", port }, settings });
  queue.on("error", (error) => {
    throw error;
  });
  queues.push(queue);
  return queue;
}

async function everyJobRunsOnce() {
  const seen = new Map();
  const work = async ({ data }) => {
    seen.set(data.n, (seen.get(data.n) || 0) + 1);
    return data.n * data.n;
  };
  const producer = open("mail");
  [open("mail"), open("mail"), open("mail")].forEach((worker) => worker.process(5, work));
  const jobs = await producer.addBulk([...Array(300).keys()].map((n) => ({ data: { n } })));
  const results = await Promise.all(jobs.map((job) => job.finished()));
  assert.deepStrictEqual(results, jobs.map((job) => job.data.n ** 2));
  assert.deepStrictEqual([...seen.values()], Array(300).fill(1));
  const counts = await producer.getJobCounts();
  assert.deepStrictEqual(counts, { waiting: 0, active: 0, completed: 300, failed: 0, delayed: 0, paused: 0 });
}

async function jobsRunInTheRightOrder() {
  const queue = open("ordered");
  await queue.pause();
  const delayed = await queue.add({ name: "delayed" }, { delay: 500 });
  await queue.add({ name: "low" }, { priority: 9 });
  await queue.add({ name: "high" }, { priority: 1 });
  await queue.add({ name: "first" }, { lifo: true });
  const order = [];
  let lateBy;
  queue.process(async ({ data, timestamp }) => {
    order.push(data.name);
    if (data.name === "delayed") lateBy = Date.now() - timestamp;
  });
  await queue.resume();
  await delayed.finished();
  await until(async () => (await queue.getCompletedCount()) === 4, "four jobs");
  // The delayed job may become due before the others have run.
  assert.deepStrictEqual(order.filter((name) => name !== "delayed"), ["first", "high", "low"]);
  assert.ok(lateBy >= 500, `a job with a delay of 500 ms runs after ${lateBy} ms`);
}

async function failedJobsAreTriedAgain() {
  const queue = open("unreliable");
  queue.process(async (job) => {
    if (job.data.always || job.attemptsMade < 2) throw new Error("not yet");
    return job.attemptsMade;
  });
  const job = await queue.add({}, { attempts: 5, backoff: { type: "exponential", delay: 5 } });
  assert.strictEqual(await job.finished(), 2);
  const hopeless = await queue.add({ always: true }, { attempts: 2 });
  await assert.rejects(hopeless.finished(), /not yet/);
  assert.deepStrictEqual((await queue.getFailed()).map(({ id }) => id), [hopeless.id]);
}

// A worker that dies holds its job's lock. When the lock expires, another worker gets the job.
async function jobsOfDeadWorkersAreTakenOver() {
  const queue = open("stalled", { stalledInterval: 100 });
  const job = await queue.add({ n: 7 });
  const taken = await queue.getNextJob();
  assert.strictEqual(taken.id, job.id);
  await connect(port).del(`${queue.toKey(job.id)}:lock`);
  queue.process(async ({ data }) => data.n);
  assert.strictEqual(await job.finished(), 7);
}

async function main() {
  await everyJobRunsOnce();
  await jobsRunInTheRightOrder();
  await failedJobsAreTriedAgain();
  await jobsOfDeadWorkersAreTakenOver();
  await Promise.all(queues.map((queue) => queue.close()));
  closeAll();
  console.log("all is well");
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
