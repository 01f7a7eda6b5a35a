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
import zlib
from pathlib import Path

import compilers
from shard import DISCOVERY_OFFSET, LOGS, PORTS, Shard, ask, connect, poll

GUIDE = Path(__file__).resolve().parents[3] / "docs/operations/failover-clients.md"

# So many seconds after a fault, each worker must succeed and none may fail, for as long as the test watches.
RECOVERY_SECS = 10
WATCH_SECS = 2

# The member that the programs ask first.
FIRST = PORTS[0]

# With this delay for each key, a member loads for longer than any program may take to start.
SLOW_LOAD_KEYS = 20_000
SLOW_LOAD = "--key-load-delay 10000 --loading-process-events-interval-bytes 1024"

# For each language of the guide: the name of the file, and the command that runs it.
LANGUAGES = {
    "python": ("example.py", ["python3", "-u"]),
    "js": ("example.js", ["node"]),
    "php": ("example.php", ["php", "-d", "include_path=php"]),
    "ruby": ("example.rb", ["ruby", "-W0"]),
    "perl": ("example.pl", ["perl"]),
    "go": ("example.go", None),
    "java": ("Visits.java", None),
    "yaml": ("application.yaml", None),
    "haproxy": ("haproxy.cfg", ["haproxy", "-db", "-f"]),
}


# Each fault begins, yields while the test judges the programs, and then repairs the shard.


def crash(shard):
    port = shard.primary()
    shard.kill(port)
    yield
    shard.start(port)


def crash_and_restart(shard):
    """The member comes back at once, as under a supervisor, so that a client can reconnect to it."""
    port = shard.primary()
    shard.kill(port)
    shard.start(port)
    yield


def planned_failover(shard):
    shard.move_primary_on()
    yield


def first_member_takes_over(shard):
    shard.move_primary(FIRST)
    yield


def isolation(shard):
    """The first member refuses the others, but can still connect to them."""
    ask(FIRST, "ACL SETUSER default -replconf -psync")
    ask(FIRST, "CLIENT KILL TYPE replica")
    yield
    ask(FIRST, "ACL SETUSER default +replconf +psync")


def cut_off(shard):
    """The first member loses the others, but the clients still reach it."""
    shard.change_partition("add", FIRST)
    yield
    shard.change_partition("del", FIRST)


def slow_load(shard):
    """The first member restarts with a large dataset."""
    shard.kill(FIRST)
    shard.start(FIRST, SLOW_LOAD)
    yield
    assert ask(FIRST, "INFO")["loading"], "the member has loaded its data too soon"
    shard.kill(FIRST)
    shard.start(FIRST)


def freeze(shard):
    shard.processes[FIRST].send_signal(signal.SIGSTOP)
    yield
    shard.processes[FIRST].send_signal(signal.SIGCONT)


def faults_of(scenario):
    """A fault of the first member hits a primary after `first_member_takes_over`, and a replica the next time."""
    failovers = int(os.environ.get("DOVETAIL_FAILOVERS", 20))
    cycle = itertools.cycle([crash, planned_failover, crash_and_restart, planned_failover])
    return {
        "defaults": list(itertools.islice(cycle, 2 * failovers)),
        "loading": [first_member_takes_over, slow_load, slow_load],
        "cut-off": [first_member_takes_over, isolation, first_member_takes_over, cut_off, cut_off],
        "discovery-port": [first_member_takes_over, crash, planned_failover, slow_load, first_member_takes_over, cut_off],
        "frozen-host": [first_member_takes_over, freeze],
    }[scenario]


class Program:
    def __init__(self, scenario, name, command, is_client):
        self.name = name
        self.command = command
        self.is_client = is_client
        self.problems = []
        self.last_success = {}
        self.last_failure = (0, "")
        self.slowest_recovery = 0

        self.log = open(LOGS / f"{scenario}-{name}.log", "a", buffering=1)
        self.start()

    def start(self):
        # The programs keep both cores busy while they start. That must not make the members miss their heartbeats.
        command = ["nice", *self.command]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=self.log, text=True)
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def stop(self):
        self.process.kill()
        self.process.wait()
        self.reader.join()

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


def adapt(source, scenario):
    """Changes a block of the guide for the scenario."""
    if scenario != "frozen-host":
        source = re.sub(r"(?m)^.* frozen host\n", "", source)

    # Only a member that is cut off is a reason for a program to need the discovery ports.
    if scenario in ("defaults", "loading"):
        return re.sub(r"\b2700\d\b", lambda port: str(int(port[0]) - DISCOVERY_OFFSET), source)
    if scenario == "discovery-port" and "tcp-check" not in source:
        source = re.sub(r"(?m)^.* data port\n", "", source)
        return re.sub(r"\b700\d\b", lambda port: str(int(port[0]) + DISCOVERY_OFFSET), source)
    return source


def examples(scenario):
    """The name of each section in the guide that has a program, and its sources by language."""
    for section in GUIDE.read_text().split("\n## ")[1:]:
        name = section.split("\n")[0].lower().replace(" ", "-")
        blocks = re.findall(r"(?ms)^```(\w+)\n(.*?)^```$", section)
        sources = {language: adapt(source, scenario) for language, source in blocks}
        yield name, sources

        # At Spring's defaults, Lettuce asks for the primary in each transaction, and in another way. It never leaves a frozen one.
        if name == "spring-boot" and scenario != "frozen-host":
            settings = re.sub(r"(?m)^.*read-from.*\n", "", sources["yaml"]).replace("enabled: true", "enabled: false")
            yield f"{name}-plain", {**sources, "yaml": settings}


def build(name, sources):
    """Writes the files of a section, and compiles them. Returns the commands that run them, by language."""
    # Scenarios with the same code share a folder, so that it is compiled once.
    code = "".join(source for language, source in sources.items() if language != "yaml")
    folder = Path(f"{name}-{zlib.crc32(code.encode())}").resolve()
    folder.mkdir(exist_ok=True)

    commands = {}
    for language, source in sources.items():
        file_name, interpreter = LANGUAGES[language]
        file = folder / file_name
        file.write_text(source)

        if language == "go":
            commands[language] = compilers.go(file, folder)
        elif language == "java":
            commands[language] = compilers.java(name.removesuffix("-plain"), [file], "example.Visits", folder)
        elif interpreter:
            commands[language] = [*interpreter, file]
    return commands


def await_start(clients, circumstances):
    started = time.monotonic()

    def is_settled(client):
        return client.works_since(started + 1) or client.process.poll() is not None

    poll(lambda: all(map(is_settled, clients)))
    for client in clients:
        if not client.works_since(started + 1):
            client.problems.append(f"does not start {circumstances}")


def restart(clients, circumstances):
    """Several libraries look for the primary in another way when they start."""
    for client in clients:
        client.stop()
    for client in clients:
        client.start()
    await_start(clients, circumstances)


def fill(port):
    with connect(port) as client, client.pipeline(transaction=False) as batch:
        for number in range(SLOW_LOAD_KEYS):
            batch.set(f"session:{number}", "x" * 200)
        batch.execute()


def run(scenario, shard, programs):
    faults = faults_of(scenario)
    chosen = os.environ.get("DOVETAIL_CLIENTS", "").split()
    wanted = [(name, sources) for name, sources in examples(scenario) if name in chosen or not chosen]
    built = [(name, build(name, sources)) for name, sources in wanted]

    primary = shard.primary()
    if slow_load in faults:
        fill(primary)
    for name, commands in built:
        for language, command in commands.items():
            programs.append(Program(scenario, name, command, is_client=language != "haproxy"))
    clients = [program for program in programs if program.is_client]
    await_start(clients, "before any fault")

    for number, fault in enumerate(faults, 1):
        shard.primary()
        name = f"{fault.__name__} (fault {number})"
        print(f"# {time.strftime('%T')} {name}")
        began = time.monotonic()
        for _ in fault(shard):
            time.sleep(max(0, began + RECOVERY_SECS - time.monotonic()) + WATCH_SECS)
            for client in clients:
                client.judge(name, began)
            if number == len(faults) and fault in (slow_load, cut_off):
                restart(clients, f"during {name}")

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
        for program in programs:
            program.stop()
        shard.stop()


main(sys.argv[1])
