// ioredis writes to a cluster while slots move and primaries change. Argument: the port of a node.
//
// It stops when the key `stop` exists, and then reads everything again.

const assert = require("node:assert");
const Redis = require("ioredis");

const KEYS = 100;
const WRITES_PER_ROUND = 10;
const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** A failover takes some seconds, in which writes fail. */
async function keepTrying(action) {
  for (;;) {
    try {
      return await action();
    } catch {
      await pause(50);
    }
  }
}

async function main() {
  const node = { host: "127.0.0.1", port: Number(process.argv[2]) };
  const cluster = new Redis.Cluster([node], { scaleReads: "master" });
  cluster.on("error", () => {});
  const written = new Map();
  let number = 0;
  while (!(await keepTrying(() => cluster.exists("stop")))) {
    for (let at = 0; at < WRITES_PER_ROUND; at++) {
      number++;
      const key = `js:${number % KEYS}`;
      const value = String(number);
      await keepTrying(() => cluster.set(key, value));
      written.set(key, value);
    }
    if (number === WRITES_PER_ROUND) console.log("writing");
  }
  for (const [key, value] of written) {
    assert.strictEqual(await keepTrying(() => cluster.get(key)), value, key);
  }
  await cluster.mset("{js}:1", "1", "{js}:2", "2");
  assert.deepStrictEqual(await cluster.mget("{js}:1", "{js}:2"), ["1", "2"]);
  console.log(`all is well after ${number} writes`);
  cluster.disconnect();
}

main();
