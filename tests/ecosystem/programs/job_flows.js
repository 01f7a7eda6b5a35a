// BullMQ: jobs with priorities, delays, retries and children, and the events that tell of them. argv is the port.
"use strict";

const assert = require("assert");
const events = require("events");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");
const { closeAll, connect, until } = require("../clients/apps/checks");

// Each part that this program opens listens for the end of the others. Node would warn of that.
events.defaultMaxListeners = 0;

const connection = { host: "127.0.0.1", port: Number(process.argv[2]) };
const opened = [];

function open(Kind, ...words) {
  const part = new Kind(...words, { connection });
  opened.push(part);
  return part;
}

// The worker does not begin before `run` is called.
function hire(name, work, options) {
  const worker = new Worker(name, work, { connection, autorun: false, ...options });
  opened.push(worker);
  return worker;
}

async function everyJobRunsOnce() {
  const [queue, news] = [open(Queue, "mail"), open(QueueEvents, "mail")];
  await news.waitUntilReady();
  const told = new Set();
  news.on("completed", ({ jobId }) => told.add(jobId));
  const seen = new Map();
  const work = async ({ data }) => {
    seen.set(data.n, (seen.get(data.n) || 0) + 1);
    return data.n * data.n;
  };
  [1, 2, 3].forEach(() => hire("mail", work, { concurrency: 5 }).run());
  const jobs = await queue.addBulk([...Array(200).keys()].map((n) => ({ name: "mail", data: { n } })));
  const results = await Promise.all(jobs.map((job) => job.waitUntilFinished(news)));
  assert.deepStrictEqual(results, jobs.map((job) => job.data.n ** 2));
  assert.deepStrictEqual([...seen.values()], Array(200).fill(1));
  await until(async () => (await queue.getCompletedCount()) === 200 && told.size === 200, "an event for each job");
}

async function jobsRunInTheRightOrder() {
  const queue = open(Queue, "ordered");
  await queue.add("low", {}, { priority: 9 });
  await queue.add("high", {}, { priority: 1 });
  await queue.add("delayed", {}, { delay: 500 });
  await queue.add("first", {});
  const order = [];
  let lateBy;
  hire("ordered", async ({ name, timestamp }) => {
    order.push(name);
    if (name === "delayed") lateBy = Date.now() - timestamp;
  }).run();
  await until(async () => (await queue.getCompletedCount()) === 4, "four jobs");
  // The delayed job may become due before the others have run.
  assert.deepStrictEqual(order.filter((name) => name !== "delayed"), ["first", "high", "low"]);
  assert.ok(lateBy >= 500, `a job with a delay of 500 ms runs after ${lateBy} ms`);
}

async function failedJobsAreTriedAgain() {
  const queue = open(Queue, "unreliable");
  hire("unreliable", async (job) => {
    if (job.name === "hopeless" || job.attemptsMade < 2) throw new Error("not yet");
    return job.attemptsMade;
  }).run();
  const backoff = { type: "exponential", delay: 5 };
  const [job, hopeless] = await queue.addBulk([
    { name: "at last", opts: { attempts: 5, backoff } },
    { name: "hopeless", opts: { attempts: 2, backoff } },
  ]);
  await until(async () => (await job.isCompleted()) && (await hopeless.isFailed()), "both jobs");
  assert.strictEqual((await queue.getJob(job.id)).returnvalue, 2);
  assert.strictEqual((await queue.getJob(hopeless.id)).failedReason, "not yet");
}

async function aJobWaitsForItsChildren() {
  hire("parts", async ({ data }) => data.n).run();
  hire("sums", async (job) => Object.values(await job.getChildrenValues()).reduce((a, b) => a + b)).run();
  const children = [...Array(20).keys()].map((n) => ({ name: "part", queueName: "parts", data: { n } }));
  const { job } = await open(FlowProducer).add({ name: "sum", queueName: "sums", children });
  await until(() => job.isCompleted(), "the sum");
  assert.strictEqual((await open(Queue, "sums").getJob(job.id)).returnvalue, 190);
}

// A worker that dies holds the lock of its job. When the lock is gone, another worker gets the job.
async function jobsOfDeadWorkersAreTakenOver() {
  const queue = open(Queue, "stalled");
  const { id } = await queue.add("job", { n: 7 });
  const taken = await hire("stalled", null).getNextJob("token of the dead worker");
  assert.strictEqual(taken.id, id);
  await connect(connection.port).del(`${queue.toKey(id)}:lock`);
  hire("stalled", async ({ data }) => data.n, { stalledInterval: 100 }).run();
  await until(async () => (await queue.getCompletedCount()) === 1, "the job of the dead worker");
}

async function main() {
  await everyJobRunsOnce();
  await jobsRunInTheRightOrder();
  await failedJobsAreTriedAgain();
  await aJobWaitsForItsChildren();
  await jobsOfDeadWorkersAreTakenOver();
  await Promise.all(opened.map((part) => part.close()));
  closeAll();
  console.log("all is well");
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
