#!/usr/bin/env python3
"""Adds a directory with the files that a release of dovetail-bench writes, and with what they must give when they are read."""

import argparse
import json
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

SCRIPT = "return(redis.call('INCRBY',KEYS[1],2))"
KEYS = ["SET name ann", "SET session token EX 86400", "RPUSH jobs a b", "HSET user age 30", "SELECT 2", "ZADD scores 1 ann"]
TRAFFIC = [
    "ZINCRBY scores 2 bob", "SELECT 0", "GET name", "GET missing", "LPOP jobs", "MULTI", "RPUSH jobs c", "HINCRBY user age 1",
    "EXEC", f"EVAL {SCRIPT} 1 visits", "SET lock held PX 1", "BLPOP nothing 0.01", "GET lock", "SADD tags red",
]
QUESTIONS = [
    "DBSIZE", "MGET name session visits lock", "LRANGE jobs 0 -1", "HGETALL user", "SMEMBERS tags", "PERSIST session",
    "SELECT 2", "DBSIZE", "ZRANGE scores 0 -1 WITHSCORES",
]
RESULTS = {
    "requests": "requests server=dovetail poller=poll workload=get,set keys=100 clients=2 requests=200 cores=free --rounds 5",
    "sweep": "miss-ratio policy=lru,sieve trace=zipf keys=1k requests=5k cache=10% --rounds 1",
}


class Client:
    """A connection to the server that is recorded."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.stream = socket.create_connection(("127.0.0.1", port)).makefile("rwb")

    def call(self, command: str) -> str:
        """Returns the reply as it was sent."""
        args = command.split(" ")
        self.stream.write((f"*{len(args)}\r\n" + "".join(f"${len(arg)}\r\n{arg}\r\n" for arg in args)).encode())
        self.stream.flush()
        return self.read_reply()

    def read_reply(self) -> str:
        line = self.stream.readline().decode()
        if not line or line.startswith("-"):
            raise RuntimeError(f"the server replied {line!r}")
        if line.startswith("*"):
            return line + "".join(self.read_reply() for _ in range(int(line[1:])))
        if line.startswith("$") and line != "$-1\r\n":
            return line + self.stream.readline().decode()
        return line


@contextmanager
def server(bench: Path, *options: str) -> Iterator[Client]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    command = [str(bench), "serve", "--port", str(port), "--bind", "127.0.0.1", "--save", "", *options]
    with tempfile.TemporaryDirectory() as folder, subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as process:
        try:
            yield connect(process, port)
        finally:
            process.kill()


def connect(process: subprocess.Popen[bytes], port: int) -> Client:
    while process.poll() is None:
        try:
            return Client(port)
        except ConnectionRefusedError:
            time.sleep(0.05)
    raise RuntimeError("the server has not started")


def record(bench: Path, client: Client, file: Path, keys: list[str], traffic: list[str]) -> None:
    for command in keys:
        client.call(command)

    words = [str(bench), "record", f"redis://127.0.0.1:{client.port}", str(file)]
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as recorder:
        assert recorder.stdout is not None
        next(line for line in recorder.stdout if line.startswith("Recording for"))
        for command in traffic:
            client.call(command)
        recorder.send_signal(signal.SIGTERM)
        recorder.stdout.read()
    if recorder.returncode != 0:
        raise RuntimeError("record has failed")


def add_recordings(bench: Path, release: Path) -> None:
    with server(bench) as client:
        record(bench, client, release / "whole.txt", KEYS, TRAFFIC)
        replies = [(question, client.call(question)) for question in QUESTIONS]
        (release / "whole.json").write_text(json.dumps(replies) + "\n")

    # With so little free memory, 2 MB are too much for one reply, and `record` leaves the key out.
    with server(bench, "--maxmemory", "9mb") as client:
        record(bench, client, release / "large-key.txt", ["SETRANGE board 2000000 x", "SET games 0"], ["INCR games"])


def add_results(bench: Path, release: Path) -> None:
    for name, line in RESULTS.items():
        with tempfile.TemporaryDirectory() as folder:
            words = [str(bench), *line.split(" "), "--json", f"{name}.json", "--export", "."]
            subprocess.run(words, cwd=folder, stdout=subprocess.DEVNULL, check=True)
            (release / name).mkdir()
            for file in Path(folder).iterdir():
                if file.suffix in (".json", ".csv"):
                    shutil.copy(file, release / name)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", help="the commit of the release, which names the directory")
    parser.add_argument("bench", type=Path, help="its dovetail-bench")
    args = parser.parse_args()

    release = Path(__file__).resolve().parent / args.commit
    release.mkdir()
    add_recordings(args.bench.resolve(), release)
    add_results(args.bench.resolve(), release)


if __name__ == "__main__":
    main()
