// ioredis over TLS: the arguments are port, folder with certificates.
"use strict";

const assert = require("assert");
const fs = require("fs");
const Redis = require("ioredis");

const [port, folder] = process.argv.slice(2);
const read = (name) => fs.readFileSync(`${folder}/${name}`);

async function main() {
  const redis = new Redis({
    host: "localhost",
    port: Number(port),
    family: 4,
    tls: { ca: read("ca.crt"), cert: read("client.crt"), key: read("client.key") },
  });
  const value = "v".repeat(1000000);
  assert.strictEqual(await redis.set("key", value), "OK");
  assert.strictEqual(await redis.get("key"), value);
  const pipeline = redis.pipeline();
  for (let at = 0; at < 1000; at += 1) pipeline.echo(String(at));
  const replies = await pipeline.exec();
  assert.deepStrictEqual(replies.map(([, reply]) => Number(reply)), [...Array(1000).keys()]);
  assert.strictEqual(await redis.quit(), "OK");
  console.log("all is well");
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
