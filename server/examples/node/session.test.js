// A TTL, tested without sleeping. Run it with `node --test`.
const assert = require("node:assert");
const test = require("node:test");
const Redis = require("ioredis");
const { startServer } = require("./test-server.js");

test("a session expires", async (t) => {
  const server = await startServer();
  const redis = new Redis(server.url);
  t.after(() => redis.quit().finally(server.stop));

  await redis.set("session", "ann", "EX", 3600);
  await redis.call("TEST.CLOCK", "ADVANCE", 3600_000);

  assert.equal(await redis.get("session"), null);
});
