// A rate limiter with INCREX, and a hash of sessions in which each field expires on its own.
"use strict";

const assert = require("assert");
const { connect, mustFail, numbers, together, until } = require("./checks");

// Counts a request in its window, unless that would exceed the limit. The first request opens the window.
async function admits(redis, key, limit, cost = 1) {
  const [, counted] = await redis.call("INCREX", key, "BYINT", cost, "UBOUND", limit, "EX", 3600, "ENX");
  return counted === cost;
}

async function fixedWindows([port]) {
  const redis = connect(port);
  const limit = 100;
  let sum = 0;
  await together(8, async (number) => {
    const mine = connect(port);
    const random = numbers(number);
    for (let turn = 0; turn < 40; turn++) {
      const cost = [1, 1, 3][random(3)];
      if (await admits(mine, "quota", limit, cost)) sum += cost;
    }
  });
  assert.strictEqual(sum, limit, "requests in an hour");
  assert.strictEqual(await redis.get("quota"), String(limit), "the counter");
  assert.strictEqual(await admits(redis, "quota", limit), false, "one more request");
  assert.strictEqual(await admits(redis, "another", limit), true, "a request of another user");

  // A window is known by the moment at which it ends. None admits more than the limit.
  const windows = new Map();
  await together(8, async () => {
    const mine = connect(port);
    while (windows.size < 10) {
      const request = mine.multi().call("INCREX", "burst", "UBOUND", 5, "PX", 20, "ENX").pexpiretime("burst");
      const [[, [, counted]], [, end]] = await request.exec();
      if (counted) windows.set(end, (windows.get(end) || 0) + 1);
    }
  });
  assert.ok(Math.max(...windows.values()) <= 5, `requests by window: ${[...windows]}`);
  await mustFail(async () => {
    for (let n = 0; n <= limit; n++) await redis.incr("unbounded");
    assert.strictEqual(await redis.get("unbounded"), String(limit), "requests");
  }, "a counter without a limit");
}

const login = (redis, user, device, ms) => redis.call("HSETEX", user, "PX", ms, "FIELDS", 1, device, "x");
const visit = (redis, user, device) => redis.call("HGETEX", user, "EX", 1000, "FIELDS", 1, device);

// A user has a hash with a field for each device. Each visit of a device prolongs its session.
async function devices([port]) {
  const redis = connect(port);
  const order = [...Array(8).keys()].map((n) => `device:${n}`);
  await Promise.all(order.map((device, n) => login(redis, "ann", device, 50 + 20 * n)));
  const isRest = (alive) => assert.deepStrictEqual(alive, order.slice(order.length - alive.length));
  await until(async () => {
    const alive = (await redis.hkeys("ann")).sort();
    isRest(alive);
    return alive.length === 0;
  }, "the end of all sessions");
  await until(async () => !(await redis.exists("ann")), "the end of a hash without fields");
  await mustFail(() => isRest(order.slice(0, -1)), "a session that ends too early");

  // "idle" expires after the first expiry time of "busy", and then "busy" is still there.
  let patience = 50;
  for (;;) {
    await login(redis, "bob", "busy", patience);
    await login(redis, "bob", "idle", patience);
    const [seen] = await visit(redis, "bob", "busy");
    if (seen) break;
    patience *= 2; // This machine is too slow for a visit in time.
  }
  await until(async () => !(await redis.hexists("bob", "idle")), "the end of a session without visits");
  assert.deepStrictEqual(await redis.hgetall("bob"), { busy: "x" }, "a session with visits");
  assert.deepStrictEqual(await redis.call("HGETDEL", "bob", "FIELDS", 1, "busy"), ["x"], "logout");
  assert.strictEqual(await redis.exists("bob"), 0, "the user after the logout");
}

module.exports = { fixedWindows, devices };
