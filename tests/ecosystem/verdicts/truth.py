"""Runs real applications on real servers, and measures them from outside. It shares no code with the benchmarks."""

import contextlib
import json
import os
import queue
import re
import signal
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
PYTHON, NODE = [sys.executable, "-B", HERE / "applications.py"], ["node", HERE / "applications.js"]
# The program of each application, and how many users it serves per second.
APPLICATIONS = {
    "django": (PYTHON, 100),
    "bullmq": (NODE, 100),
    "celery": (PYTHON, 40),
    "socket.io": (NODE, 200),
    "limiter": (PYTHON, 500),
    "tokens": (PYTHON, 1000),
    "leaderboard": (PYTHON, 200),
}
# As in the benchmarks, the primary has a core for itself.
SERVER_CORE, OTHER_CORE = sorted(os.sched_getaffinity(0))[-2:]
READS = {b"GET", b"MGET", b"EXISTS", b"PING", b"PUBLISH"}
WRITES = {b"SET", b"SETEX", b"DEL", b"LPUSH", b"ZINCRBY", b"MULTI", b"EVAL", b"EVALSHA"}
# Constants of Linux that the module `socket` lacks.
SO_RCVBUFFORCE, SO_TIMESTAMPNS, ETH_P_IP = 33, 35, 0x0800


def spawn(stack, command, core, **options):
    """Starts a program, which ends with the `stack`, and so do its children."""
    words = ["taskset", "--cpu-list", core, *command]
    process = stack.enter_context(subprocess.Popen(list(map(str, words)), text=True, start_new_session=True, **options))
    stack.callback(os.killpg, process.pid, signal.SIGKILL)
    return process


def until(what, holds):
    deadline = time.monotonic() + 120
    while not holds():
        assert time.monotonic() < deadline, f"waiting for {what}"
        time.sleep(0.02)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]


class Server:
    """A server with a configuration file of these lines."""

    def __init__(self, stack, program, lines, core=SERVER_CORE, port=None):
        self.port = port or free_port()
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (folder / "conf").write_text("\n".join([f"port {self.port}", f"dir {folder}", 'save ""', *lines, ""]))
        self.process = spawn(stack, [program, folder / "conf"], core, stdout=subprocess.DEVNULL)
        until("the server", lambda: self.ask("PING") == "+PONG")

    def ask(self, command):
        """The first line of the reply, or its text if that is a bulk string."""
        assert self.process.poll() is None, "the server has ended"
        with contextlib.suppress(ConnectionError), socket.create_connection(("127.0.0.1", self.port)) as connection:
            connection.sendall(f"{command}\r\n".encode())
            replies = connection.makefile("rb")
            line = replies.readline().decode().strip()
            return replies.read(int(line[1:])).decode() if re.fullmatch(r"\$\d+", line) else line

    def info(self, name):
        return float(re.search(rf"^{name}:([\d.]+)", self.ask("INFO everything"), re.MULTILINE)[1])

    def spent(self):
        """The CPU seconds, the megabytes for the disk, and the system calls for sockets so far. Ended children count too."""
        folder = Path(f"/proc/{self.process.pid}")
        own = sum(int(file.read_text().split()[0]) for file in folder.glob("task/*/schedstat")) / 1e9
        children = sum(map(int, (folder / "stat").read_text().split()[15:17])) / os.sysconf("SC_CLK_TCK")
        written = int(re.search(r"^write_bytes: (\d+)", (folder / "io").read_text(), re.MULTILINE)[1])
        return own + children, written / 1e6, self.info("poller_syscalls")


def delayed(stack, port, seconds):
    """Returns the port of a proxy for `port`, which delays each direction."""
    listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))

    def receive(source, pieces):
        while piece := source.recv(1 << 16):
            pieces.put((time.monotonic() + seconds, piece))

    def send(pieces, target):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for due, piece in iter(pieces.get, None):
            time.sleep(max(0, due - time.monotonic()))
            target.sendall(piece)

    def accept():
        while True:
            client = listener.accept()[0]
            try:
                ends = client, socket.create_connection(("127.0.0.1", port))
            except ConnectionRefusedError:
                # The members of a shard start one after the other.
                client.close()
                continue
            for source, target in ends, ends[::-1]:
                pieces = queue.SimpleQueue()
                in_background(receive, source, pieces)
                in_background(send, pieces, target)

    def in_background(work, *arguments):
        def run():
            os.sched_setaffinity(0, [OTHER_CORE])
            with contextlib.suppress(OSError):
                work(*arguments)

        threading.Thread(target=run, daemon=True).start()

    in_background(accept)
    return listener.getsockname()[1]


def members(stack, program, lines, delay):
    """Starts three members, which are listed with the ports of their proxies. Returns the one that is to be elected."""
    ports = [free_port() for _ in range(3)]
    listed = [delayed(stack, port, delay) for port in ports]
    lines = [re.sub(r"HOST(\d):6379", lambda host: f"127.0.0.1:{listed[int(host[1]) - 1]}", line) for line in lines]

    def start(index, priority, core):
        return Server(stack, program, [*lines, f"replica-announce-port {listed[index]}", f"replica-priority {priority}"], core, ports[index])

    return [start(0, 1, SERVER_CORE), start(1, 100, OTHER_CORE), start(2, 100, OTHER_CORE)][0]


def shard(stack, program, lines, delay):
    """Returns the primary of three servers that are `delay` seconds apart."""
    lines = [*lines, "repl-diskless-sync-delay 0"]
    if any(line.startswith("quorum-members") for line in lines):
        primary = members(stack, program, lines, delay)
    else:
        primary = Server(stack, program, lines)
        port = delayed(stack, primary.port, delay)
        for _ in range(2):
            Server(stack, program, [*lines, f"replicaof 127.0.0.1 {port}"], OTHER_CORE)
    until("the replicas", lambda: primary.ask("DEL probe") == ":0" and primary.ask("INFO replication").count("state=online") == 2)
    return primary


@contextlib.contextmanager
def captured(port):
    """Yields the seconds from each request to its reply, by kind. The kernel keeps the packets, so that nothing disturbs the run."""
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_IP)) as tap:
        tap.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 1 << 29)
        tap.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
        tap.bind(("lo", ETH_P_IP))
        latencies = {"read": [], "write": []}
        yield latencies

        tap.setblocking(False)
        waiting = {}
        with contextlib.suppress(BlockingIOError):
            while True:
                packet, [(_, _, stamp)], _, _ = tap.recvmsg(200, 100)
                seconds, nanoseconds = struct.unpack("qq", stamp)
                segment = packet[4 * (packet[0] & 15) :]
                if packet[9] != socket.IPPROTO_TCP or not (payload := segment[4 * (segment[12] >> 4) :]):
                    continue

                now, (source, target) = seconds + nanoseconds / 1e9, struct.unpack("!HH", segment[:4])
                command = re.match(rb"\*\d+\r\n\$\d+\r\n(\w+)", payload)
                if target == port and command and command[1].upper() in READS | WRITES:
                    waiting.setdefault(source, (now, "read" if command[1].upper() in READS else "write"))
                elif source == port and target in waiting:
                    sent, kind = waiting.pop(target)
                    latencies[kind].append(now - sent)


class Application:
    def __init__(self, stack, name, server, cache_database=0):
        program, self.rate = APPLICATIONS[name]
        self.server = server
        command = [*program, name, server.port, cache_database]
        self.process = spawn(stack, command, OTHER_CORE, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.result()

    def begin(self, seconds):
        print(round(self.rate * seconds), seconds, file=self.process.stdin, flush=True)

    def result(self):
        return json.loads(self.process.stdout.readline() or sys.exit("the application has ended"))

    def ask(self, line):
        print(line, file=self.process.stdin, flush=True)
        return self.result()

    def measure(self, seconds):
        """Serves users for so long. Returns the figures of the run, in the units of the screens."""
        before = self.server.spent()
        with captured(self.server.port) as latencies:
            self.begin(seconds)
            result = self.result()
            cpu, written, calls = (after - earlier for after, earlier in zip(self.server.spent(), before))

        # The costs are those of the recorded pace, also if the application has fallen behind.
        seconds = result["served"] / self.rate
        every = latencies["read"] + latencies["write"]
        medians = {f"{kind} ms": 1e3 * statistics.median(values) for kind, values in latencies.items() if values}
        return {
            "wait ms": 1e3 * result["wait"],
            "% of a core": 100 * cpu / seconds,
            "MB/min": 60 * written / seconds,
            "calls/s": calls / seconds,
            "median ms": 1e3 * statistics.median(every),
            "mean ms": 1e3 * statistics.fmean(every),
            **medians,
        }
