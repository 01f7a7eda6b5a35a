// With the argument `worker`, a BullMQ worker. Otherwise, it adds two jobs a second.

const { writeFile } = require("fs/promises");
const { Queue, Worker } = require("bullmq");

const addresses = process.env.SENTINELS.split(" ").map((address) => address.split(":"));
const connection = { name: "mymaster", sentinels: addresses.map(([host, port]) => ({ host, port: Number(port) })) };

if (process.argv[2] === "worker") {
  new Worker("jobs", () => writeFile("bullmq.done", ""), { connection });
} else {
  const queue = new Queue("jobs", { connection });
  setInterval(() => queue.add("job", {}).catch((error) => console.log(error.message)), 500);
}
