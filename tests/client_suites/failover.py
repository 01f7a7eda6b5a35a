"""Runs all programs of the guide at once against one shard, causes faults, and reports in TAP which programs recover.

A program prints a line for each request: the number of its worker if it has several, and then `ok` or `failed`.
"""

import itertools
import os
import re
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

import redis

GUIDE = Path(__file__).resolve().parents[2] / "docs/operations/failover-clients.md"
LOGS = Path(os.environ["LOGS"])
PORTS = [7001, 7002, 7003]
DISCOVERY_OFFSET = 20000

# So many seconds after a fault, each worker must succeed and none may fail, for as long as the test watches.
RECOVERY_SECS = 10
WATCH_SECS = 2
# How long the shard and the programs get to start.
PATIENCE_SECS = 120

# For each language of the guide: the extension of a file, and the command that runs it.
LANGUAGES = {
    "python": ("py", ["python3", "-u"]),
    "js": ("js", ["node"]),
    "php": ("php", ["php"]),
    "ruby": ("rb", ["ruby", "-W0"]),
    "perl": ("pl", ["perl"]),
    "go": ("go", []),
    "haproxy": ("cfg", ["haproxy", "-db", "-f"]),
}


def wait_for(what, condition):
    deadline = time.monotonic() + PATIENCE_SECS
    while True:
        try:
            if result := condition():
                return result
        except redis.RedisError:
            pass
        if time.monotonic() > deadline:
            sys.exit(f"gave up waiting for {what}")
        time.sleep(0.1)


def ask(port, request):
    with redis.Redis.from_url(f"redis://127.0.0.1:{port}", socket_timeout=10) as client:
        return client.execute_command(*request.split())


class Shard:
    def __init__(self, scenario):
        self.scenario = scenario
        self.processes = {}
        for port in PORTS:
            Path(f"{scenario}-{port}").mkdir()
            self.start(port)

    def start(self, port):
        name = f"{self.scenario}-{port}"
        command = f"redis-server --port {port} --dir {name} --quorum-members".split()
        command += [f"127.0.0.1:{member}" for member in PORTS]
        if self.scenario == "discovery-port":
            command += ["--quorum-discovery-port", str(port + DISCOVERY_OFFSET)]
        with open(LOGS / f"{name}.log", "a") as log:
            self.processes[port] = subprocess.Popen(command, stdout=log, stderr=log)

    def primary(self):
        """Waits until all members have a vote and name the same primary, and returns its port."""

        def agreed():
            infos = [ask(port, "INFO") for port in PORTS]
            named = {info.get("quorum_primary") for info in infos}
            is_whole = all(info.get("quorum_has_vote") for info in infos)
            return is_whole and len(named) == 1 and named.pop()

        return int(wait_for("one primary", agreed).split(":")[1])

    def kill_primary(self):
        port = self.primary()
        self.processes[port].kill()
        self.processes[port].wait()
        return port

    def move_primary(self, target):
        def has_moved():
            if self.primary() == target:
                return True
            ask(target, "SENTINEL FAILOVER mymaster")

        wait_for("a planned failover", has_moved)


# Each fault begins, yields while the test judges the programs, and then repairs the shard.


def crash(shard):
    port = shard.kill_primary()
    yield
    shard.start(port)


def crash_and_restart(shard):
    """The member comes back at once, as under a supervisor, so that a client can reconnect to it."""
    shard.start(shard.kill_primary())
    yield


def planned_failover(shard):
    after_primary = PORTS.index(shard.primary()) + 1
    shard.move_primary(PORTS[after_primary % len(PORTS)])
    yield


def isolation(shard):
    """The primary loses the other members, but its clients still reach it. It is the member that they ask first."""
    ask(PORTS[0], "ACL SETUSER default -replconf -psync")
    ask(PORTS[0], "CLIENT KILL TYPE replica")
    yield
    ask(PORTS[0], "ACL SETUSER default +replconf +psync")


def freeze(shard):
    shard.processes[PORTS[0]].send_signal(signal.SIGSTOP)
    yield
    shard.processes[PORTS[0]].send_signal(signal.SIGCONT)


def first_member_takes_over(shard):
    shard.move_primary(PORTS[0])
    yield


class Program:
    def __init__(self, scenario, name, language, source):
        self.name = name
        self.is_client = language != "haproxy"
        self.problems = []
        self.last_success = {}
        self.last_failure = (0, "")
        self.slowest_recovery = 0

        extension, command = LANGUAGES[language]
        file = Path(f"example-{name}.{extension}")
        file.write_text(source)
        if language == "go":
            subprocess.run(["go", "build", "-o", file.stem, file], check=True)
            file = f"./{file.stem}"

        self.log = open(LOGS / f"{scenario}-{name}-{extension}.log", "w", buffering=1)
        self.process = subprocess.Popen([*command, file], stdout=subprocess.PIPE, stderr=self.log, text=True)
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        for line in self.process.stdout:
            now = time.monotonic()
            match = re.match(r"(\d+ )?(ok|failed) ", line)
            if match and match[2] == "ok":
                self.last_success[match[1]] = now
                continue

            self.log.write(f"{time.strftime('%T')} {line}")
            if match:
                self.last_failure = (now, line.strip())

    def works_since(self, since):
        """Whether each worker has had a success since then."""
        return min(self.last_success.values(), default=0) > since

    def judge(self, fault, began):
        deadline = began + RECOVERY_SECS
        failed_at, error = self.last_failure
        self.slowest_recovery = max(self.slowest_recovery, failed_at - began)
        if failed_at > deadline:
            self.problems.append(f"{fault}: {error}")
        elif not self.works_since(deadline):
            self.problems.append(f"{fault}: a worker stands still")


def examples(scenario):
    """The name, language and source of each program in the guide, adapted to the scenario."""
    for section in GUIDE.read_text().split("\n## ")[1:]:
        name = section.split("\n")[0].lower()
        for language, source in re.findall(r"(?ms)^```(\w+)\n(.*?)^```$", section):
            if scenario != "frozen-host":
                source = re.sub(r"(?m)^.* frozen host\n", "", source)
            if scenario == "discovery-port" and name != "haproxy":
                source = re.sub(r"\b700\d\b", lambda port: str(int(port[0]) + DISCOVERY_OFFSET), source)
            yield name, language, source


def run(scenario, shard, programs):
    failovers = int(os.environ.get("DOVETAIL_FAILOVERS", 20))
    cycle = itertools.cycle([crash, planned_failover, crash_and_restart, planned_failover])
    faults = {
        "defaults": [*itertools.islice(cycle, 2 * failovers), first_member_takes_over, isolation],
        "discovery-port": [first_member_takes_over, crash, planned_failover],
        "frozen-host": [first_member_takes_over, freeze],
    }[scenario]

    shard.primary()
    for example in examples(scenario):
        programs.append(Program(scenario, *example))
    clients = [program for program in programs if program.is_client]
    started = time.monotonic()
    wait_for("the programs to start", lambda: all(client.works_since(started + 1) for client in clients))

    for number, fault in enumerate(faults, 1):
        shard.primary()
        name = f"{fault.__name__} (fault {number})"
        print(f"# {time.strftime('%T')} {name}")
        began = time.monotonic()
        for _ in fault(shard):
            time.sleep(max(0, began + RECOVERY_SECS - time.monotonic()) + WATCH_SECS)
            for client in clients:
                client.judge(name, began)

    for number, client in enumerate(clients, 1):
        result = "not ok" if client.problems else "ok"
        print(f"{result} {number} - {client.name}: errors for at most {client.slowest_recovery:.1f} s after a fault")
        for problem in client.problems:
            print(f"#   {problem}")
    return not any(client.problems for client in clients)


def main(scenario):
    shard = Shard(scenario)
    programs = []
    try:
        sys.exit(0 if run(scenario, shard, programs) else 1)
    finally:
        for process in [program.process for program in programs] + list(shard.processes.values()):
            process.kill()
            process.wait()


main(sys.argv[1])
