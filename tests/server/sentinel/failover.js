// ioredis goes on through a failover: argv is the primary's name, then the ports of sentinels.
"use strict";

const assert = require("assert");
const Redis = require("ioredis");

const [name, ...ports] = process.argv.slice(2);
const sentinels = ports.map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const pause = 10;
const patience = 30000;
let isDone = false;

function connect(role) {
  const options = { sentinels, name, role, failoverDetector: role === "master" };
  const redis = new Redis(Object.assign(options, { maxRetriesPerRequest: null }));
  // A failover closes the connections. The client must open new ones.
  redis.on("error", () => {});
  // ioredis gives up if it learns of the failover while it connects.
  redis.on("end", () => isDone || redis.connect().catch(() => {}));
  return redis;
}

// Tries until it gets something; a server that is no primary any more is no reason to stop.
async function until(what, attempt) {
  const deadline = Date.now() + patience;
  let failure = null;
  while (Date.now() < deadline) {
    try {
      const found = await attempt();
      if (found) return found;
    } catch (error) {
      failure = error;
    }
    await new Promise((resolve) => setTimeout(resolve, pause));
  }
  throw new Error(`no ${what}: ${failure}`);
}

async function main() {
  const [primary, replica, asker] = [connect("master"), connect("slave"), new Redis(sentinels[0])];
  const where = async () => (await asker.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)).join(" ");
  const first = await where();
  await until("write", () => primary.set("node", "before"));
  await until("new primary", async () => (await where()) !== first);
  await until("write after the failover", () => primary.set("node", "after"));
  await until("copy", async () => (await replica.get("node")) === "after");
  assert.notStrictEqual(await where(), first);
  isDone = true;
  for (const redis of [primary, replica, asker]) redis.disconnect();
}

main().then(
  () => console.log("all is well"),
  (error) => {
    console.error(error);
    process.exit(1);
  },
);
