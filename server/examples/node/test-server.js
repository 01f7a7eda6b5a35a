// Starts a Dovetail server for a test. The server also stops when this process ends.
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const { createInterface } = require("node:readline");

exports.startServer = async (...options) => {
  const program = process.env.DOVETAIL_SERVER ?? "dovetail-server";
  const child = spawn(program, ["--test-server", ...options], { stdio: ["pipe", "pipe", "inherit"] });
  await once(child, "spawn");
  const exited = once(child, "exit");

  for await (const line of createInterface({ input: child.stdout })) {
    const stop = async () => {
      child.stdin.end();
      await exited;
    };
    return { ...JSON.parse(line), stop };
  }
  throw new Error("dovetail-server has not started: see its message above");
};
