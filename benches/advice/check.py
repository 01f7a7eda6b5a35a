#!/usr/bin/env python3
"""Compares the predictions of `dovetail-bench advise` with what real servers do.

    benches/advice/check.py target/release/dovetail-bench redis-server benches/traces/orm-busy.dvt.zst --memory 8

Three servers get half, once and twice the memory, and the same look-aside traffic at the same time. After a fifth of the
trace, `advise` starts to watch the middle one. Its predictions are then compared with the hit ratios of the other two,
over the second half of the observation. A fourth server shows the policy that `--other` names. Needs the program `zstd`.
"""

import argparse
import re
import signal
import socket
import struct
import subprocess
import tempfile
import time

BATCH = 32


def free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


class Server:
    def __init__(self, program, folder, megabytes, policy):
        self.port, self.megabytes, self.policy = free_port(), megabytes, policy
        options = ["--port", self.port, "--save", "", "--maxmemory", int(megabytes * 2**20), "--maxmemory-policy", policy]
        self.process = subprocess.Popen([program, *map(str, options)], cwd=folder, stdout=subprocess.DEVNULL)
        self.hits = 0
        for _ in range(200):
            try:
                self.socket = socket.create_connection(("127.0.0.1", self.port))
                break
            except ConnectionRefusedError:
                time.sleep(0.05)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.replies = self.socket.makefile("rb")

    def serve(self, batch, ttl):
        """Reads the keys, and writes those that were missing. Returns the number of hits."""
        self.socket.sendall(b"".join(b"GET page:%d\r\n" % key for key in batch))
        fills = []
        for key, size in batch.items():
            length = int(self.replies.readline()[1:])
            if length >= 0:
                self.replies.read(length + 2)
            else:
                fills.append(b"SET page:%d %s%s\r\n" % (key, b"x" * size, b" EX %d" % ttl if ttl else b""))
        self.socket.sendall(b"".join(fills))
        for _ in fills:
            assert self.replies.readline() == b"+OK\r\n"
        return len(batch) - len(fills)


def requests_of(path, limit, divisor):
    """The keys and value sizes of a trace. If it has no sizes, each key gets one from 100 to 700 bytes."""
    records = subprocess.run(["zstd", "-dc", path], check=True, capture_output=True).stdout[32 : 32 + 20 * limit]
    for key, size, _, _ in struct.iter_unpack("<QIII", records):
        yield key, max(1, size // divisor) if size > 1 else 100 + key * 7919 % 600


def batches_of(requests):
    """A batch ends before a key repeats, because the second read must see the fill of the first."""
    batch = {}
    for key, size in requests:
        if key in batch or len(batch) == BATCH:
            yield batch
            batch = {}
        batch[key] = size
    yield batch


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bench")
    parser.add_argument("server")
    parser.add_argument("trace")
    parser.add_argument("--memory", type=float, required=True, help="maxmemory of the watched server, in MB")
    parser.add_argument("--policy", default="allkeys-lru")
    parser.add_argument("--other", default="allkeys-lfu")
    parser.add_argument("--requests", type=int, default=1_000_000)
    parser.add_argument("--rate", type=int, default=20_000, help="reads per second")
    parser.add_argument("--ttl", type=int, default=0, help="in seconds")
    parser.add_argument("--divisor", type=int, default=1, help="divides the sizes of the trace")
    args = parser.parse_args()

    requests = list(requests_of(args.trace, args.requests, args.divisor))
    watched_from, counted_from = len(requests) * 0.2, len(requests) * 0.6
    with tempfile.TemporaryDirectory() as folder:
        servers = [Server(args.server, folder, factor * args.memory, args.policy) for factor in (0.5, 1, 2)]
        servers.append(Server(args.server, folder, args.memory, args.other))
        try:
            advise, sent, counted, began = None, 0, 0, time.monotonic()
            for batch in batches_of(requests):
                if advise is None and sent >= watched_from:
                    command = [args.bench, "advise", f"redis://127.0.0.1:{servers[1].port}", "--minutes", "60"]
                    advise = subprocess.Popen([*command, "--chart", folder + "/a.svg"], stdout=subprocess.PIPE, text=True)
                    advise.stdout.readline()
                for server in servers:
                    hits = server.serve(batch, args.ttl)
                    server.hits += hits if sent >= counted_from else 0
                counted += len(batch) if sent >= counted_from else 0
                sent += len(batch)
                if (ahead := began + sent / args.rate - time.monotonic()) > 0.005:
                    time.sleep(ahead)
            advise.send_signal(signal.SIGINT)
            advice = advise.communicate()[0]
        finally:
            for server in servers:
                server.process.kill()

    print(advice)
    for server, column in zip(servers, (1, 2, 3, 2)):
        predicted = re.search(rf"^{server.policy}(?: \(now\))? +([-?\d. ]+)$", advice, re.MULTILINE)[1].split()[column]
        real = 100 * server.hits / counted
        error = f"{float(predicted) - real:+.1f}" if predicted[0].isdigit() else "none"
        print(f"{server.policy} with {server.megabytes:g} MB: real {real:.1f}, predicted {predicted}, error {error}")


main()
