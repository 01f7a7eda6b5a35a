// Client-side caching of node-redis against the server: argv is the port.
"use strict";

const assert = require("assert");
const { isDeepStrictEqual } = require("util");
const { BasicClientSideCache, createClient } = require("redis");
const { mustFail, numbers, together, until } = require("./apps/checks");

const PORT = Number(process.argv[2]);
const KEYS = 8;
const opened = [];

async function connect(options) {
  const client = createClient({ RESP: 3, socket: { host: "127.0.0.1", port: PORT }, ...options });
  // Connections are cut on purpose: the client opens a new one.
  client.on("error", () => {});
  opened.push(client);
  return client.connect();
}

const caching = () => connect({ clientSideCache: { maxEntries: 1000 } });

// After this, the client has handled all messages that the server sent before.
const settle = (client) => client.ping();

async function countReads(client) {
  const stats = await client.info("commandstats");
  return /cmdstat_get:calls=(\d+)/.exec(stats)?.[1];
}

async function copiesAreUsedAndGivenUp() {
  const [plain, client] = [await connect(), await caching()];
  await plain.flushAll();
  await plain.set("k", "1");
  assert.strictEqual(await client.get("k"), "1");
  const before = await countReads(plain);
  for (let n = 0; n < 100; n++) assert.strictEqual(await client.get("k"), "1");
  assert.strictEqual(await countReads(plain), before, "the server was asked again");
  const changes = [
    [() => plain.set("k", "2"), "2"],
    [() => client.set("k", "3"), "3"],
    [() => plain.append("k", "4"), "34"],
    [() => plain.rename("k", "other"), null],
    [() => plain.copy("other", "k"), "34"],
    [() => plain.sendCommand(["SWAPDB", "0", "9"]), null],
    [() => plain.sendCommand(["SWAPDB", "0", "9"]), "34"],
    [() => plain.flushAll(), null],
  ];
  for (const [change, want] of changes) {
    await change();
    await settle(client);
    assert.strictEqual(await client.get("k"), want, `after ${change}`);
  }
}

// Reads all keys: strings and hashes.
const readAll = (client) =>
  Promise.all([...Array(KEYS).keys()].flatMap((n) => [client.get(`text:${n}`), client.hGetAll(`hash:${n}`)]));

// Evicts keys until the databases are nearly empty.
async function evict(client) {
  await client.configSet({ "maxmemory-policy": "allkeys-random", maxmemory: "1" });
  await client.set("text:0", "x").catch(() => {}); // refused if nothing is left to evict
  await client.configSet("maxmemory", "0");
}

async function cutConnections(client) {
  await client.sendCommand(["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
}

const SCRIPT = "redis.call('SET', KEYS[1], ARGV[1])";

const CHANGES = [
  (client, text, hash, value) => client.set(text, value),
  (client, text, hash, value) => client.set(text, value, { expiration: { type: "PX", value: 1 + (value % 20) } }),
  (client, text, hash, value) => client.hSet(hash, { [`f${value % 3}`]: value, last: value }),
  (client, text, hash, value) => client.hpExpire(hash, `f${value % 3}`, 1 + (value % 20)),
  (client, text, hash, value) => client.eval(SCRIPT, { keys: [text], arguments: [`${value}`] }),
  (client, text, hash, value) => client.multi().set(text, value).hSet(hash, "last", value).exec(),
  (client, text) => client.getEx(text, { type: "PX", value: 1 }),
  (client, text, hash) => client.del([text, hash]),
  (client) => client.sendCommand(["SWAPDB", "0", "1"]),
];
const RARE_CHANGES = [(client) => client.flushDb(), evict, cutConnections];

// Tries again if the connection is cut. Another client may have lowered the memory limit: then a write is refused.
async function insist(action) {
  for (;;) {
    try {
      return await action();
    } catch (error) {
      const text = `${error.name}: ${error.message}`;
      if (/OOM|EXECABORT/.test(text)) return null;
      if (!/socket|ECONNRESET|EPIPE/i.test(text)) throw error;
    }
  }
}

// The copies are those that the server has. While values still expire, the comparison starts again.
async function compare(plain, client) {
  await until(async () => {
    const before = await readAll(plain);
    await settle(client);
    const copies = await readAll(client);
    const after = await readAll(plain);
    if (!isDeepStrictEqual(before, after)) return false;
    assert.deepStrictEqual(copies, after, "the copies");
    return true;
  }, "values that stay");
}

// Ignores the server's messages.
class DeafCache extends BasicClientSideCache {
  invalidate() {}
}

async function randomChangesAreAlwaysSeen() {
  const [plain, reader] = [await connect(), await caching()];
  const writers = [await connect(), await connect(), reader];
  const random = numbers(1);
  for (let round = 0; round < 40; round++) {
    let isWriting = true;
    const writes = together(writers.length, async (number) => {
      for (let turn = 0; turn < 6; turn++) {
        const changes = random(30) ? CHANGES : RARE_CHANGES;
        const key = random(KEYS);
        const change = changes[random(changes.length)];
        await insist(() => change(writers[number], `text:${key}`, `hash:${key}`, random(1000)));
      }
    });
    const reads = (async () => {
      while (isWriting) {
        await insist(() => readAll(reader));
        await insist(() => settle(reader)); // copies alone would not let the event loop go on
      }
    })();
    await writes;
    isWriting = false;
    await reads;
    await insist(() => compare(plain, reader));
  }
  const deaf = await connect({ clientSideCache: new DeafCache() });
  await readAll(deaf);
  await plain.set("text:1", "changed");
  await mustFail(() => compare(plain, deaf), "a copy that is not given up");
}

async function main() {
  await copiesAreUsedAndGivenUp();
  await randomChangesAreAlwaysSeen();
  opened.forEach((client) => client.destroy());
  console.log("all is well");
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
