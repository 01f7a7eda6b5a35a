// Workers of a consumer group take jobs from a stream. Some are killed while they work, and no job is lost.
"use strict";

const assert = require("assert");
const { fork } = require("child_process");
const { once } = require("events");
const { closeAll, connect, mustFail, until } = require("./checks");

const JOBS = 120;
const DELIVERIES = 2;
// This job gets the worker killed that takes it first.
const UNLUCKY = 20;
// This job kills each worker.
const POISON = 50;
// The last worker does what the others have left.
const WORKERS = 1 + DELIVERIES + 1;

// A worker that has not acknowledged its job for so long counts as dead, and another one takes the job.
const SILENT_MS = 3000;

// Waits until there is a new job, or until one of a dead worker is old enough. The reply has two more values then:
// the time since the last delivery, and the number of deliveries.
async function take(redis, name) {
  const options = ["COUNT", 1, "BLOCK", 0, "CLAIM", SILENT_MS, "STREAMS", "jobs", ">"];
  const [[, [[id, [, job], , delivered]]]] = await redis.call("XREADGROUP", "GROUP", "pool", name, ...options);
  return { id, job: Number(job), delivered: Number(delivered || 0) };
}

// Runs in a process of its own until it is killed.
async function work(port, name) {
  const redis = connect(port);
  await redis.ping();
  process.send("ready");
  for (;;) {
    const { id, job, delivered } = await take(redis, name);
    if (delivered >= DELIVERIES) {
      await redis.multi().xadd("jobs:dead", "*", "job", job).xack("jobs", "pool", id).exec();
      continue;
    }
    if (job === POISON) process.kill(process.pid, "SIGKILL");
    if (job === UNLUCKY && !delivered) {
      process.send("stuck");
      await new Promise(() => {});
    }
    await redis.hincrby("done", job, 1);
    await redis.xack("jobs", "pool", id);
  }
}

// Starts a worker, and kills it when it is stuck.
function hire(port, number) {
  const worker = fork(__filename, [port, `worker:${number}`]);
  worker.on("message", (text) => {
    if (text === "ready") worker.isReady = true;
    else worker.kill("SIGKILL");
  });
  return worker;
}

async function workerPool(ports) {
  const redis = connect(ports[0]);
  await redis.xgroup("CREATE", "jobs", "pool", 0, "MKSTREAM");
  const workers = [...Array(WORKERS).keys()].map((number) => hire(ports[0], number));
  const ends = workers.map((worker) => once(worker, "exit"));
  const lookAfterWorkers = async () => {
    await new Promise((resolve) => setTimeout(resolve, 5)); // leaves the processor to the workers
    assert.ok(workers.every(({ exitCode }) => exitCode === null), "a worker fails");
  };
  try {
    await until(async () => {
      await lookAfterWorkers();
      return workers.every(({ isReady }) => isReady);
    }, "the workers");
    for (let job = 0; job < JOBS; job++) await redis.xadd("jobs", "*", "job", job);
    await until(async () => {
      await lookAfterWorkers();
      const ended = (await redis.hlen("done")) + (await redis.xlen("jobs:dead"));
      return ended >= JOBS && (await redis.xpending("jobs", "pool"))[0] === 0;
    }, "all jobs");
    const killed = workers.filter(({ signalCode }) => signalCode === "SIGKILL");
    assert.strictEqual(killed.length, WORKERS - 1, "workers that were killed");
  } finally {
    workers.forEach((worker) => worker.kill("SIGKILL"));
    await Promise.all(ends);
  }
  const done = (await redis.hkeys("done")).map(Number);
  const dead = (await redis.xrange("jobs:dead", "-", "+")).map(([, [, job]]) => Number(job));
  const noJobIsLost = (jobs) => {
    jobs.sort((a, b) => a - b);
    assert.deepStrictEqual(jobs, [...Array(JOBS).keys()], "jobs that are done, and dead letters");
  };
  noJobIsLost([...done, ...dead]);
  assert.deepStrictEqual(dead, [POISON], "dead letters");
  await mustFail(() => noJobIsLost([...done.slice(1), ...dead]), "a job that is lost");
}

if (require.main === module) {
  work(Number(process.argv[2]), process.argv[3]).catch((error) => {
    console.error(error);
    closeAll();
    process.exit(1);
  });
}

module.exports = { workerPool };
