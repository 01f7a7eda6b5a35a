#!/usr/bin/env python3
"""Compares three members of Dovetail with three members of etcd: CPU time per durable write, and failover time.

    micromamba create -y -p target/tools/etcd -c conda-forge etcd=3.4.16
    sudo apt install nghttp2-client redis-tools
    benches/etcd/compare.py --server target/release/dovetail-server --etcd target/tools/etcd/bin/etcd

Both systems run with their default settings, so both acknowledge a write when a majority has it on disk.
docs/reference/measurements/etcd.md explains the method.
"""

import argparse
import base64
import contextlib
import http.client
import json
import os
import pathlib
import random
import signal
import socket
import statistics
import struct
import subprocess
import tempfile
import threading
import time

HOST = "127.0.0.1"
KEY = b"key"
VALUE = b"v" * 100
# The shapes of the load: connections, and requests in flight on each.
LOADS = [(256, 1), (16, 32)]
FAULTS = {"kill -9": signal.SIGKILL, "SIGSTOP": signal.SIGSTOP}
# All times are in seconds.
WARM_UP = 0.5
ATTEMPT_INTERVAL = 0.01
PATIENCE = 30


class Refused(Exception):
    """A server has answered with an error."""


FAILURES = (OSError, Refused, http.client.HTTPException)


class Dovetail:
    name = "Dovetail"

    def __init__(self, program):
        self.program = program

    def commands(self, ports):
        members = [f"{HOST}:{port}" for port in ports]
        return [[self.program, "--port", str(port), "--quorum-members", *members] for port in ports]

    def ask(self, port, *words):
        """Returns the reply as text, or as a list of texts."""

        def reply(stream):
            line = stream.readline().decode().strip()
            if not line or line[0] == "-" or line[1:] == "-1":
                raise Refused(line)
            if line[0] == "*":
                return [reply(stream) for _ in range(int(line[1:]))]
            return stream.read(int(line[1:]) + 2)[:-2].decode() if line[0] == "$" else line[1:]

        with socket.create_connection((HOST, port), PATIENCE) as connection, connection.makefile("rb") as stream:
            connection.sendall(" ".join(words).encode() + b"\r\n")
            return reply(stream)

    def is_complete_primary(self, port):
        return self.ask(port, "INFO", "replication").count("state=online") == 2

    def write(self, port):
        """Writes as a Sentinel client does: it asks a member for the primary."""
        _, primary = self.ask(port, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
        self.ask(int(primary), "SET", KEY.decode(), VALUE.decode())

    def writes(self, port):
        return int(self.ask(port, "INFO", "commandstats").split("cmdstat_set:calls=")[1].split(",")[0])

    def load(self, port, connections, depth, _folder):
        options = f"-q -h {HOST} -p {port} -c {connections} -P {depth} -n 2000000000"
        return ["redis-benchmark", *options.split(), "SET", KEY, VALUE]


class Etcd:
    name = "etcd"

    def __init__(self, program):
        self.program = program

    def commands(self, ports):
        peers = {port: f"http://{HOST}:{peer}" for port, peer in zip(ports, free_ports(3, ports))}
        cluster = ",".join(f"m{port}={peer}" for port, peer in peers.items())
        return [
            [self.program, f"--name=m{port}", f"--initial-cluster={cluster}"]
            + [f"--{option}-client-urls=http://{HOST}:{port}" for option in ("listen", "advertise")]
            + [f"--{option}-peer-urls={peer}" for option in ("listen", "initial-advertise")]
            for port, peer in peers.items()
        ]

    def ask(self, port, path, request):
        with contextlib.closing(http.client.HTTPConnection(HOST, port, timeout=PATIENCE)) as connection:
            connection.request("POST", "/v3/" + path, json.dumps(request))
            response = connection.getresponse()
            if response.status != 200:
                raise Refused(response.read())
            return json.load(response)

    def is_complete_primary(self, port):
        status = self.ask(port, "maintenance/status", {})
        return status.get("leader") == status["header"]["member_id"]

    def write(self, port):
        """Any member passes a write on to the leader."""
        self.ask(port, "kv/put", {"key": base64.b64encode(KEY).decode(), "value": base64.b64encode(VALUE).decode()})

    def writes(self, port):
        return int(self.ask(port, "maintenance/status", {})["header"]["revision"])

    def load(self, port, connections, depth, folder):
        # A PutRequest in protobuf, in the frame of gRPC. Each length must be below 128 to fit in one byte.
        put = bytes([0x0A, len(KEY)]) + KEY + bytes([0x12, len(VALUE)]) + VALUE
        body = folder / "put"
        body.write_bytes(struct.pack(">BI", 0, len(put)) + put)
        options = f"-c {connections} -m {depth} -D 3600 -H content-type:application/grpc -H te:trailers"
        return ["h2load", *options.split(), "-d", body, f"http://{HOST}:{port}/etcdserverpb.KV/Put"]


def free_ports(count, taken=()):
    """Ports below the range that Linux gives to outgoing connections, which could otherwise take them first."""
    ports = []
    while len(ports) < count:
        port = random.randrange(10000, 30000)
        with contextlib.suppress(OSError), socket.create_server((HOST, port)):
            if port not in ports and port not in taken:
                ports.append(port)
    return ports


@contextlib.contextmanager
def running(command, folder):
    with open(folder / "output", "wb") as output:
        process = subprocess.Popen(command, cwd=folder, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


@contextlib.contextmanager
def shard(system, parent):
    """Starts three members. Yields their processes by port, the port of the primary, and a folder."""
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(dir=parent))).resolve()
        ports = free_ports(3)
        processes = {}
        for port, command in zip(ports, system.commands(ports)):
            (folder / str(port)).mkdir()
            processes[port] = stack.enter_context(running(command, folder / str(port)))

        deadline = time.monotonic() + PATIENCE
        while (primary := find_primary(system, ports)) is None:
            if time.monotonic() > deadline or any(process.poll() is not None for process in processes.values()):
                logs = "\n".join(log.read_text()[-1000:] for log in folder.glob("*/output"))
                raise SystemExit(f"{system.name} has no primary:\n{logs}")
            time.sleep(0.05)
        yield processes, primary, folder


def find_primary(system, ports):
    """The port of the primary, once a write succeeds through each member."""
    with contextlib.suppress(*FAILURES):
        for port in ports:
            system.write(port)
        return next(filter(system.is_complete_primary, ports), None)
    return None


def cpu_seconds(process):
    """User and system time of a process, and of its children that have ended."""
    fields = pathlib.Path(f"/proc/{process.pid}/stat").read_text().rsplit(")", 1)[1].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def measure_load(system, connections, depth, options):
    """Returns the CPU time of all members per write in microseconds, and the writes per second."""
    with shard(system, options.dir) as (processes, primary, folder):

        def sample():
            return system.writes(primary), sum(map(cpu_seconds, processes.values())), time.monotonic()

        with running(system.load(primary, connections, depth, folder), folder) as generator:
            time.sleep(WARM_UP)
            before = sample()
            time.sleep(options.seconds)
            writes, cpu, seconds = (end - begin for begin, end in zip(before, sample()))

            # redis-benchmark exits at the first error reply, and etcd counts only the writes that it has applied.
            if generator.poll() is not None or writes == 0:
                raise SystemExit(f"the load on {system.name} has failed:\n{(folder / 'output').read_text()[-1000:]}")
            if not system.is_complete_primary(primary):
                raise SystemExit(f"{system.name} has lost a member or changed its primary under load")
        return cpu / writes * 1e6, writes / seconds


def measure_failover(system, fault, options):
    """Returns the milliseconds from the fault until a write is acknowledged."""
    with shard(system, options.dir) as (processes, primary, _):
        survivors = [port for port in processes if port != primary]
        acknowledged = []

        def attempt(port):
            with contextlib.suppress(*FAILURES):
                system.write(port)
                acknowledged.append(time.monotonic())

        # The fault must not always hit the same moment between two heartbeats.
        time.sleep(random.uniform(0.3, 0.6))
        begin = time.monotonic()
        processes[primary].send_signal(fault)
        os.waitid(os.P_PID, processes[primary].pid, os.WEXITED | os.WSTOPPED | os.WNOWAIT)

        # Attempts overlap, so one that waits for the dead primary does not add a client's timeout to the result.
        while not acknowledged:
            if time.monotonic() > begin + PATIENCE:
                raise SystemExit(f"{system.name} has not failed over")
            threading.Thread(target=attempt, args=[random.choice(survivors)], daemon=True).start()
            time.sleep(ATTEMPT_INTERVAL)
        return (min(acknowledged) - begin) * 1e3


def measure_all(system, options):
    """Yields the name and the value of each metric."""
    for name, fault in FAULTS.items():
        yield f"ms without writes after {name}", measure_failover(system, fault, options)
    for connections, depth in LOADS:
        cpu, rate = measure_load(system, connections, depth, options)
        shape = f"{connections} connections with {depth} in flight"
        yield f"CPU us per write, {shape}", cpu
        yield f"writes per second, {shape}", rate


def summary(values):
    digits = 1 if statistics.median(values) < 100 else 0
    return "{:,.{d}f} ({:,.{d}f} to {:,.{d}f})".format(statistics.median(values), min(values), max(values), d=digits)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--server", required=True, type=os.path.abspath, help="the path of dovetail-server")
    parser.add_argument("--etcd", required=True, type=os.path.abspath, help="the path of etcd")
    parser.add_argument("--rounds", type=int, default=5, help="how often each system is measured (default: 5)")
    parser.add_argument("--seconds", type=float, default=3, help="how long each load is measured (default: 3)")
    parser.add_argument("--dir", default=".", help="where the members keep their data; must be on a real disk")
    options = parser.parse_args()

    systems = [Dovetail(options.server), Etcd(options.etcd)]
    results = {}
    for number in range(options.rounds):
        for system in reversed(systems) if number % 2 else systems:
            for metric, value in measure_all(system, options):
                results.setdefault(metric, {}).setdefault(system.name, []).append(value)
                print(f"round {number + 1}, {system.name}: {value:,.1f} {metric}", flush=True)

    print("\n| median (range) | Dovetail | etcd | Dovetail / etcd |\n| --- | --- | --- | --- |")
    for metric, values in results.items():
        ours, theirs = (values[system.name] for system in systems)
        ratio = statistics.median(ours) / statistics.median(theirs)
        print(f"| {metric} | {summary(ours)} | {summary(theirs)} | {ratio:.3f} |")


if __name__ == "__main__":
    main()
