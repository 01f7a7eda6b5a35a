"""A shard of three members, at the addresses that the guide uses."""

import os
import subprocess
import sys
import time
from pathlib import Path

import redis

LOGS = Path(os.environ["LOGS"])
PORTS = [7001, 7002, 7003]
DISCOVERY_OFFSET = 20000

# The guide's password. A shard that has none accepts it too, if the client also names the user.
PASSWORD = "example"

# How long the shard and the programs get to start.
PATIENCE_SECS = 120


def poll(condition):
    """The first true result of `condition`, or None if there is none in time."""
    deadline = time.monotonic() + PATIENCE_SECS
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except redis.RedisError:
            pass
        time.sleep(0.1)
    return None


def wait_for(what, condition):
    return poll(condition) or sys.exit(f"gave up waiting for {what}")


def connect(port):
    return redis.Redis.from_url(f"redis://default:{PASSWORD}@127.0.0.1:{port}", socket_timeout=10, decode_responses=True)


def ask(port, request):
    with connect(port) as client:
        return client.execute_command(*request.split())


def source_address(port):
    """Each member connects from an address of its own, so that a partition does not affect the clients."""
    return f"127.0.1.{PORTS.index(port) + 1}"


class Shard:
    def __init__(self, scenario, options=""):
        self.scenario = scenario
        self.options = options
        self.processes = {}
        for port in PORTS:
            Path(f"{scenario}-{port}").mkdir()
            self.start(port)

    def start(self, port, options=""):
        name = f"{self.scenario}-{port}"
        members = " ".join(f"127.0.0.1:{member}" for member in PORTS)
        command = f"""redis-server --port {port} --dir {name} --quorum-members {members}
            --quorum-discovery-port {port + DISCOVERY_OFFSET} --protected-mode no
            --bind-source-addr {source_address(port)} --replica-announce-ip 127.0.0.1 {self.options} {options}"""
        with open(LOGS / f"{name}.log", "a") as log:
            self.processes[port] = subprocess.Popen(command.split(), stdout=log, stderr=log)

    def kill(self, port):
        self.processes[port].kill()
        self.processes[port].wait()

    def stop(self):
        for port in PORTS:
            self.kill(port)

    def primary(self, members=PORTS):
        """Waits until all `members` have a vote and name the same primary, and returns its port."""

        def agreed():
            infos = [ask(port, "INFO") for port in members]
            named = {info.get("quorum_primary") for info in infos}
            is_whole = all(info.get("quorum_has_vote") for info in infos)
            return is_whole and len(named) == 1 and named.pop()

        return int(wait_for("one primary", agreed).split(":")[1])

    def move_primary(self, target):
        def has_moved():
            if self.primary() == target:
                return True
            ask(target, "SENTINEL FAILOVER mymaster")

        wait_for("a planned failover", has_moved)

    def move_primary_on(self):
        after_primary = PORTS.index(self.primary()) + 1
        self.move_primary(PORTS[after_primary % len(PORTS)])

    def change_partition(self, verb, member):
        """Adds or deletes the rules that drop all packets between `member` and the others."""
        others = [port for port in PORTS if port != member]
        for caller, callee in [(member, other) for other in others] + [(other, member) for other in others]:
            address = source_address(caller)
            for packets in f"from {address} dport {callee}", f"to {address} sport {callee}":
                subprocess.run(f"ip rule {verb} pref 1 {packets} blackhole".split(), check=True)
