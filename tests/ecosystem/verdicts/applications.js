// BullMQ and Socket.IO, for compare.py. They take the same arguments and lines as the applications in applications.py.
"use strict";

const { once } = require("events");
const http = require("http");
const readline = require("readline");
const { setTimeout: sleep } = require("timers/promises");

const [name, port] = [process.argv[2], Number(process.argv[3])];

// A producer adds a job, and waits until a worker has finished it.
async function jobs() {
  const { Queue, Worker } = require("bullmq");
  const connection = { host: "127.0.0.1", port };
  const queue = new Queue("mail", { connection, defaultJobOptions: { removeOnComplete: 200 }, streams: { events: { maxLen: 500 } } });
  const worker = new Worker("mail", async (job) => job.data.text.length, { connection });

  return async () => {
    const completed = once(worker, "completed");
    await queue.add("welcome", { to: "ann@example.com", text: "Hello! ".repeat(30) });
    await completed;
  };
}

// Eight servers share their rooms. A message counts as served when it has reached a guest of another server.
async function chat() {
  const Redis = require("ioredis");
  const { Server } = require("socket.io");
  const { createAdapter } = require("@socket.io/redis-adapter");
  const { io: dial } = require("socket.io-client");

  const servers = [];
  for (let count = 0; count < 8; count += 1) {
    const web = http.createServer();
    const io = new Server(web, { adapter: createAdapter(new Redis(port), new Redis(port)) });
    io.on("connection", (socket) => socket.join("lobby"));
    await once(web.listen(0, "127.0.0.1"), "listening");
    servers.push(io);
  }
  const guest = dial(`http://127.0.0.1:${servers[1].httpServer.address().port}`, { transports: ["websocket"] });
  await once(guest, "connect");

  // A message is lost while the other server reconnects.
  return () =>
    new Promise((resolve) => {
      const timer = setTimeout(resolve, 200);
      guest.off("said").once("said", () => resolve(clearTimeout(timer)));
      servers[0].to("lobby").emit("said", "Is anybody here?");
    });
}

async function serve(serveOne, count, seconds) {
  const now = () => performance.now() / 1000;
  const begin = now();
  let [served, busy] = [0, 0];
  while (served < count && !(seconds > 0 && now() - begin > seconds)) {
    const early = begin + (served * seconds) / count - now();
    if (early > 0) await sleep(1000 * early);
    const start = now();
    await serveOne();
    busy += now() - start;
    served += 1;
  }
  return { served, wait: busy / served };
}

async function main() {
  const serveOne = await { bullmq: jobs, "socket.io": chat }[name]();
  await serveOne();
  console.log("{}");
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [count, seconds] = line.split(" ").map(Number);
    console.log(JSON.stringify(await serve(serveOne, count, seconds)));
  }
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
