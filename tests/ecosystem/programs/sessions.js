// Express with connect-redis: two web servers share their sessions. argv is the port.
"use strict";

const assert = require("assert");
const express = require("express");
const session = require("express-session");
// The package exports only for `import`, which ignores NODE_PATH.
const { RedisStore } = require(`${process.env.NODE_PATH}/connect-redis`);
const { createClient } = require("redis");

const port = Number(process.argv[2]);
const HOUR = 3600;

function website(client) {
  const store = new RedisStore({ client, prefix: "sess:", ttl: HOUR });
  const app = express();
  app.use(session({ store, secret: "for a test", resave: false, saveUninitialized: false }));
  app.get("/login/:name", (request, response, next) => {
    request.session.regenerate((error) => {
      if (error) return next(error);
      request.session.user = request.params.name;
      response.json(request.sessionID);
    });
  });
  app.get("/me", (request, response) => {
    request.session.visits = (request.session.visits || 0) + 1;
    response.json([request.session.user || null, request.session.visits]);
  });
  app.get("/logout", (request, response, next) => {
    request.session.destroy((error) => (error ? next(error) : response.json("bye")));
  });
  return new Promise((resolve) => {
    const server = app.listen(0, "127.0.0.1", () => resolve({ server, store }));
  });
}

// A browser that keeps the cookie of its session.
function browser() {
  let cookie = "";
  return async ({ server }, path) => {
    const url = `http://127.0.0.1:${server.address().port}${path}`;
    const response = await fetch(url, { headers: { cookie, connection: "close" } });
    cookie = (response.headers.get("set-cookie") || cookie).split(";")[0];
    assert.strictEqual(response.status, 200, `${path}: ${response.status}`);
    return response.json();
  };
}

async function main() {
  const client = createClient({ socket: { host: "127.0.0.1", port } });
  client.on("error", (error) => {
    throw error;
  });
  await client.connect();
  const [one, other] = [await website(client), await website(client)];
  const [ann, bob] = [browser(), browser()];
  const id = await ann(one, "/login/ann");
  await bob(other, "/login/bob");
  assert.deepStrictEqual(await ann(other, "/me"), ["ann", 1]);
  assert.deepStrictEqual(await ann(one, "/me"), ["ann", 2]);
  assert.deepStrictEqual(await bob(one, "/me"), ["bob", 1]);
  const left = await client.ttl(`sess:${id}`);
  assert.ok(left > HOUR - 600 && left <= HOUR, `the session lives for ${left} s`);
  assert.strictEqual(JSON.parse(await client.get(`sess:${id}`)).user, "ann");
  assert.strictEqual(await one.store.length(), 2);
  assert.deepStrictEqual((await one.store.all()).map(({ user }) => user).sort(), ["ann", "bob"]);
  await ann(one, "/logout");
  assert.strictEqual(await client.exists(`sess:${id}`), 0);
  assert.deepStrictEqual(await ann(other, "/me"), [null, 1]);
  await one.store.clear();
  assert.strictEqual(await client.dbSize(), 0);
  [one, other].forEach(({ server }) => server.close());
  await client.close();
  console.log("all is well");
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
