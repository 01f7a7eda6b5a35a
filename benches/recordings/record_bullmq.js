// Records the commands that BullMQ sends for 60 jobs, and their replies. README.md explains how to run it.

const net = require('net');
const { once } = require('events');
const { createHash } = require('crypto');
const { Queue, Worker } = require('bullmq');
const Parser = require('redis-parser');

const SERVER_PORT = Number(process.argv[2]);
// The benchmark has the same constants, and replaces the name of the queue with others of the same length.
const JOBS = 60;
const QUEUE = 'queue-00000000';
// A replay can pause between two commands, and its locks must not expire meanwhile.
const LOCK_MS = 24 * 3600 * 1000;

const parser = (onValue) => new Parser({ returnBuffers: true, returnReply: onValue, returnError: fail });

function fail(error) {
  console.error(error);
  process.exit(1);
}

/** Runs a producer and a worker through a proxy. Returns their commands in the order of arrival. */
async function record() {
  const commands = [];
  const proxy = net.createServer({ noDelay: true }, (client) => {
    const requests = parser((command) => commands.push(command.map((arg) => Buffer.from(arg))));
    client.on('data', (bytes) => requests.execute(bytes));
    client.pipe(net.connect({ port: SERVER_PORT, noDelay: true })).pipe(client);
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');

  const connection = { host: '127.0.0.1', port: proxy.address().port };
  const queue = new Queue(QUEUE, { connection });
  const worker = new Worker(QUEUE, async (job) => ({ delivered: job.id }), { connection, concurrency: 5, lockDuration: LOCK_MS });
  let completed = 0;
  const allCompleted = new Promise((resolve) => worker.on('completed', () => ++completed === JOBS && resolve()));
  await worker.waitUntilReady();

  const options = { attempts: 3, backoff: { type: 'exponential', delay: 1000 }, removeOnComplete: { count: 20 } };
  for (let user = 0; user < JOBS; user++) {
    const order = createHash('sha1').update(`order ${user}`).digest('hex');
    const body = `Hello, your order ${order} left our warehouse today, and should arrive within ${2 + (user % 4)} days. ` +
      'You can follow the parcel in your account. Thank you for shopping with us.';
    await queue.add('mail', { user, to: `user${user}@example.com`, subject: 'Your order is on its way', body }, options);
  }
  await allCompleted;
  return commands.slice();
}

/** Makes the commands fit for one connection: scripts are loaded first, and nothing blocks. */
function forReplay(commands) {
  const scripts = new Map();
  const replay = [];
  for (const [first, ...args] of commands) {
    const name = first.toString().toUpperCase();
    if (name === 'EVAL') {
      const sha = createHash('sha1').update(args[0]).digest('hex');
      scripts.set(sha, ['SCRIPT', 'LOAD', args[0]]);
      replay.push(['EVALSHA', sha, ...args.slice(1)]);
    } else if (name === 'BZPOPMIN') {
      replay.push(['ZPOPMIN', args[0]]);
    } else if (!['HELLO', 'INFO', 'CLIENT'].includes(name)) {
      replay.push([name, ...args]);
    }
  }
  return [...scripts.values(), ...replay];
}

/** Opens a connection. The returned function sends a command, and returns it and its reply in RESP2. */
function connect() {
  const socket = net.connect({ port: SERVER_PORT, noDelay: true });
  let exchange, finish;
  const replies = parser(() => finish(Buffer.concat(exchange)));
  socket.on('data', (bytes) => {
    exchange.push(bytes);
    replies.execute(bytes);
  });

  return (command) => new Promise((resolve) => {
    const bulks = command.flatMap((arg) => [`$${Buffer.byteLength(arg)}\r\n`, arg, '\r\n']);
    exchange = [`*${command.length}\r\n`, ...bulks].map((part) => Buffer.from(part));
    finish = resolve;
    socket.write(Buffer.concat(exchange));
  });
}

async function main() {
  const call = connect();
  if (!(await call(['DBSIZE'])).toString().endsWith(':0\r\n')) fail('the server must be empty');
  const commands = forReplay(await record());

  // The replies come from a replay under another name, which the worker does not watch.
  const exchanges = [];
  const renamed = (bytes, from, to) => Buffer.from(Buffer.from(bytes).toString('latin1').replaceAll(from, to), 'latin1');
  const other = QUEUE.replace(/0$/, '1');
  for (const command of commands) exchanges.push(await call(command.map((arg) => renamed(arg, QUEUE, other))));

  const events = (await call(['XRANGE', `bull:${other}:events`, '-', '+'])).toString();
  if (events.split('\r\ncompleted\r\n').length - 1 !== JOBS) fail('the replay did not complete every job: try again');
  process.stdout.write(renamed(Buffer.concat(exchanges), other, QUEUE), () => process.exit(0));
}

main().catch(fail);
