"""Runs workers of Celery, RQ and BullMQ at their defaults, causes faults, and reports in TAP how often each has stopped.

The arguments are `members` or `sentinel`, and the name of the fault. Each job creates the file `NAME.done`.
"""

import contextlib
import itertools
import os
import random
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import redis

LOGS = Path(os.environ["LOGS"])
# The clients connect from 127.0.0.1, so a partition between these addresses does not affect them.
HOSTS = ["127.0.0.2", "127.0.0.3", "127.0.0.4"]
PORT = 6379
PARTITION_SECS = 4
# Longer than the longest pause of any of the workers between two attempts to connect.
PATIENCE_SECS = 90

BULLMQ = ["node", Path(__file__).with_name("bullmq_jobs.js")]
# For each library: the commands of its worker and of its producer.
LIBRARIES = {
    "celery": ("python3 -m celery -A celery_jobs worker".split(), "python3 -m celery_jobs".split()),
    "rq": ("python3 -m rq.cli worker -c rq_jobs".split(), "python3 -m rq_jobs".split()),
    "bullmq": ([*BULLMQ, "worker"], BULLMQ),
}
# RQ reconnects only while it waits for a job. If it loses its connection during one, it quits, whatever the server is.
# redis-py turns READONLY into a lost connection.
LOST_CONNECTION = re.compile(r"redis\.\w+\.(ConnectionError|MasterNotFoundError|ReadOnlyError)")


def spawn(name, command):
    with open(LOGS / f"{name}.log", "a") as log:
        return subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)


def kill(process):
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def poll(condition):
    """The first true result of `condition`, or None if there is none in time."""
    deadline = time.monotonic() + PATIENCE_SECS
    while time.monotonic() < deadline:
        with contextlib.suppress(redis.RedisError):
            if result := condition():
                return result
        time.sleep(0.25)
    return None


def wait_for(what, condition):
    return poll(condition) or sys.exit(f"gave up waiting for {what}")


def ask(host, port, request):
    with redis.Redis.from_url(f"redis://{host}:{port}", socket_timeout=10, decode_responses=True) as client:
        return client.execute_command(*request.split())


class Members:
    """Three servers that elect their primary."""

    discovery_port = PORT

    def __init__(self):
        self.servers = {}
        for host in HOSTS:
            Path(host).mkdir()
            self.configure(host, f"bind {host}\nbind-source-addr {host}\nprotected-mode no\ndir {host}\n")
            self.start(host)

    def configure(self, host, common):
        members = " ".join(f"{member}:{PORT}" for member in HOSTS)
        Path(f"{host}.conf").write_text(f"{common}quorum-members {members}\n")

    def start(self, host):
        self.servers[host] = spawn(host, ["redis-server", f"{host}.conf"])

    def named_by(self, host):
        address = ask(host, self.discovery_port, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")
        return address and address[0]

    def await_successor(self, old):
        witness = next(host for host in HOSTS if host != old)
        wait_for("another primary", lambda: self.named_by(witness) not in (None, old))

    def primary(self):
        """Waits until all hosts name the same primary and the others follow it, and returns its address."""

        def agreed():
            primary, *others = {self.named_by(host) for host in HOSTS}
            infos = (ask(host, PORT, "INFO") for host in HOSTS if host != primary)
            links = {(info.get("master_host"), info.get("master_link_status")) for info in infos}
            return not others and links == {(primary, "up")} and primary

        return wait_for("one primary", agreed)


class WithSentinel(Members):
    """For comparison: a primary and two replicas, each with a sentinel on its host."""

    discovery_port = 26379

    def configure(self, host, common):
        role = "" if host == HOSTS[0] else f"replicaof {HOSTS[0]} {PORT}\n"
        Path(f"{host}.conf").write_text(f"{common}{role}repl-diskless-sync-delay 0\n")

        file = Path(f"sentinel-{host}.conf")
        file.write_text(
            f"{common}sentinel monitor mymaster {HOSTS[0]} {PORT} 2\n"
            "sentinel down-after-milliseconds mymaster 1000\n"
            "sentinel failover-timeout mymaster 5000\n"
        )
        spawn(file.stem, ["redis-server", file, "--sentinel"])

    def primary(self):
        def knows_the_others(host):
            lists = (ask(host, self.discovery_port, f"SENTINEL {kind} mymaster") for kind in ("REPLICAS", "SENTINELS"))
            return all(len(others) == len(HOSTS) - 1 for others in lists)

        wait_for("the sentinels to find all hosts", lambda: all(map(knows_the_others, HOSTS)))
        return super().primary()


def partition(group, primary):
    def change_rules(verb):
        for source, target in itertools.permutations(HOSTS, 2):
            if primary in (source, target):
                subprocess.run(f"ip rule {verb} pref 1 from {source} to {target} blackhole".split(), check=True)

    change_rules("add")
    time.sleep(PARTITION_SECS)
    group.await_successor(primary)
    change_rules("del")


def crash(group, primary):
    kill(group.servers[primary])
    group.await_successor(primary)
    group.start(primary)


def planned_failover(group, primary):
    wait_for("a planned failover", lambda: ask(primary, group.discovery_port, "SENTINEL FAILOVER mymaster"))
    group.await_successor(primary)


class Worker:
    def __init__(self, name):
        self.name = name
        self.command, producer = LIBRARIES[name]
        self.done = Path(f"{name}.done")
        self.stops = []
        spawn(f"{name}-producer", producer)
        self.start()

    def start(self):
        self.log_name = f"{self.name}-{len(self.stops)}"
        self.process = spawn(self.log_name, self.command)
        self.done.unlink(missing_ok=True)
        wait_for(f"the first job of {self.name}", self.done.exists)

    def finishes_job(self):
        self.done.unlink(missing_ok=True)
        poll(lambda: self.done.exists() or self.process.poll() is not None)
        return self.done.exists()

    def why_stopped(self):
        if self.process.poll() is None:
            return "it stands still"
        # What follows these words is the fatal error. Later errors come from the attempt to clean up.
        log = (LOGS / f"{self.log_name}.log").read_text()
        errors = re.findall(r"(?m)^redis\.[\w.]+: .*", re.split("quitting|Unrecoverable error", log)[-1])
        return errors[0] if errors else "it has exited"

    def judge(self):
        """Restarts the worker if it has stopped, as a supervisor would."""
        # The first job may have begun before the fault.
        if self.finishes_job() and self.finishes_job():
            return
        self.stops.append(self.why_stopped())
        print(f"#   {self.name} has stopped: {self.stops[-1]}")
        kill(self.process)
        self.start()

    def has_passed(self):
        return all(self.name == "rq" and LOST_CONNECTION.match(why) for why in self.stops)


def main(setup, fault_name):
    fault = {"partition": partition, "crash": crash, "planned_failover": planned_failover}[fault_name]
    count = int(os.environ.get("DOVETAIL_FAILOVERS", 20))
    group = {"members": Members, "sentinel": WithSentinel}[setup]()
    group.primary()
    os.environ["SENTINELS"] = " ".join(f"{host}:{group.discovery_port}" for host in HOSTS)
    workers = [Worker(name) for name in LIBRARIES]

    for number in range(1, count + 1):
        # Otherwise each fault would come just after a job.
        time.sleep(random.uniform(0, 2))
        print(f"# {time.strftime('%T')} {fault_name} {number}")
        fault(group, group.primary())
        group.primary()
        for worker in workers:
            worker.judge()

    for number, worker in enumerate(workers, 1):
        result = "ok" if worker.has_passed() else "not ok"
        print(f"{result} {number} - {worker.name}: stopped in {len(worker.stops)} of {count} faults")
    sys.exit(0 if all(worker.has_passed() for worker in workers) else 1)


main(*sys.argv[1:])
