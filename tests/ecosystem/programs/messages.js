// Socket.IO with its Redis adapter: messages reach the clients of another server. argv is the port.
"use strict";

const assert = require("assert");
const { once } = require("events");
const http = require("http");
const { Server } = require("socket.io");
const { createAdapter } = require("@socket.io/redis-adapter");
const { io: dial } = require("socket.io-client");
const { closeAll, connect, until } = require("../clients/apps/checks");

const port = Number(process.argv[2]);

async function chat() {
  const web = http.createServer();
  const io = new Server(web, { adapter: createAdapter(connect(port), connect(port)) });
  io.on("connection", (socket) => {
    socket.on("join", async (room, done) => {
      await socket.join(room);
      done();
    });
    socket.on("say", (room, text) => socket.to(room).emit("said", text));
  });
  web.listen(0, "127.0.0.1");
  await once(web, "listening");
  return io;
}

async function guest(io) {
  const socket = dial(`http://127.0.0.1:${io.httpServer.address().port}`, { transports: ["websocket"] });
  socket.heard = [];
  socket.on("said", (text) => socket.heard.push(text));
  await once(socket, "connect");
  return socket;
}

async function main() {
  const [one, other] = [await chat(), await chat()];
  const count = async () => (await connect(port).pubsub("NUMSUB", "socket.io-request#/#"))[1];
  await until(async () => Number(await count()) === 2, "two servers that listen");
  const [ann, bob, eve] = [await guest(one), await guest(other), await guest(other)];
  await Promise.all([ann, bob].map((socket) => socket.emitWithAck("join", "tea")));

  // Each message goes to everybody else in the room. The last one, to all, ends the test.
  for (let n = 0; n < 100; n += 1) ann.emit("say", "tea", n);
  await until(() => pause(bob.heard.length >= 100), "the messages of the room");
  one.emit("said", "closing");
  await until(() => pause([ann, bob, eve].every(({ heard }) => heard.includes("closing"))), "the last message");
  assert.deepStrictEqual(bob.heard, [...Array(100).keys(), "closing"]);
  assert.deepStrictEqual([ann.heard, eve.heard], [["closing"], ["closing"]]);

  const ids = async (sockets) => (await sockets).map(({ id }) => id).sort();
  assert.deepStrictEqual(await ids(one.fetchSockets()), [ann.id, bob.id, eve.id].sort());
  assert.deepStrictEqual(await ids(other.in("tea").fetchSockets()), [ann.id, bob.id].sort());
  other.on("sum", (a, b, reply) => reply(a + b));
  assert.deepStrictEqual(await one.serverSideEmitWithAck("sum", 2, 3), [5]);
  const left = once(eve, "disconnect");
  one.in(eve.id).disconnectSockets(true);
  await left;

  [ann, bob, eve].forEach((socket) => socket.close());
  await Promise.all([one.close(), other.close()]);
  closeAll();
  console.log("all is well");
}

// Lets the sockets work before the answer is looked at again.
function pause(answer) {
  return new Promise((resolve) => setImmediate(resolve, answer));
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
