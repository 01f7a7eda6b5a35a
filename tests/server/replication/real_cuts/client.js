// Runs operations through ioredis, as libraries.rs describes. Arguments: the name of the primary, then whom to ask for it.
"use strict";

const readline = require("readline");
const Redis = require("ioredis");

// These are the settings that docs/retries.md recommends. A retry could apply a write twice.
function connect(name, addresses) {
  const sentinels = addresses.map((address) => address.split(":")).map(([host, port]) => ({ host, port: Number(port) }));
  const redis = new Redis({
    sentinels,
    name,
    maxRetriesPerRequest: 0,
    autoResendUnfulfilledCommands: false,
    connectTimeout: 1000,
    sentinelCommandTimeout: 1000,
    socketTimeout: 2000,
    // The test must get control back even if no primary is ever found.
    commandTimeout: 3000,
  });
  redis.on("error", () => {});
  return redis;
}

async function run(redis, commands) {
  if (commands.length === 1) return redis.call(...commands[0]);
  const queued = commands.slice(1, -1).map((command) => ["call", ...command]);
  const results = await redis.multi(queued).exec();
  return results.map(([error, reply]) => {
    if (error) throw new Error(`in a transaction: ${error.message}`);
    return reply;
  });
}

function encode(reply) {
  if (reply === null) return "$-1\r\n";
  if (typeof reply === "number") return `:${reply}\r\n`;
  if (Array.isArray(reply)) return `*${reply.length}\r\n${reply.map(encode).join("")}`;
  return `$${reply.length}\r\n${reply}\r\n`;
}

async function main() {
  const [name, ...addresses] = process.argv.slice(2);
  const redis = connect(name, addresses);
  process.stdout.write("+ready\r\n");
  for await (const line of readline.createInterface({ input: process.stdin })) {
    try {
      process.stdout.write(encode(await run(redis, JSON.parse(line))));
    } catch (error) {
      process.stdout.write(error instanceof Redis.ReplyError ? `-${error.message}\r\n` : "-UNCERTAIN\r\n");
    }
  }
  redis.disconnect();
}

main();
