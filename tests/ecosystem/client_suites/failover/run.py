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
from dataclasses import dataclass
from pathlib import Path

import compilers
from guide import INTERPRETERS, sources
from shard import DISCOVERY_OFFSET, LOGS, PASSWORD, PORTS, Shard, ask, connect, poll

SPRING = Path(__file__).with_name("spring")
# Worker 4 reads a quiet stream, so it only ever reports failures.
SPRING_WORKERS = ("0", "1", "2", "3", "5", "6", "7", "8", "9", "10")

# So many seconds after a fault, each worker must succeed and none may fail, for as long as the test watches.
RECOVERY_SECS = 10
WATCH_SECS = 2

# After a restart of all members, the programs get this long from the moment when the shard is back.
RESTART_RECOVERY_SECS = 30
# All members are down for so long that clients no longer reconnect at once, and so miss the announcement of the primary.
OUTAGE_SECS = 5

# The member that the programs ask first.
FIRST = PORTS[0]

# With this delay for each key, a member loads for longer than any program may take to start.
SLOW_LOAD_KEYS = 20_000
SLOW_LOAD = "--key-load-delay 10000 --loading-process-events-interval-bytes 1024"


# Each fault begins, yields while the test judges the programs, and then repairs the shard.
# It can yield the time by which the programs must have recovered, if that is not the usual one.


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


def rolling_restart(shard):
    """As in an upgrade."""
    for port in PORTS:
        shard.processes[port].terminate()
        shard.processes[port].wait()
        shard.start(port)
        shard.primary()
    yield time.monotonic() + RECOVERY_SECS


def restart_of_all(shard):
    """As after a power failure. The former primary is back last, so another member replaces it."""
    former = shard.primary()
    others = [port for port in PORTS if port != former]

    # No member may live to see that another has failed.
    for process in shard.processes.values():
        process.send_signal(signal.SIGSTOP)
    shard.stop()
    time.sleep(OUTAGE_SECS)

    for port in others:
        shard.start(port)
    shard.primary(others)
    shard.start(former)
    assert shard.primary() != former, "the primary has not changed"
    yield time.monotonic() + RESTART_RECOVERY_SECS


def faults_of(scenario):
    """A fault of the first member hits a primary after `first_member_takes_over`, and a replica the next time."""
    failovers = int(os.environ.get("DOVETAIL_FAILOVERS", 20))
    cycle = itertools.cycle([crash, planned_failover, crash_and_restart, planned_failover])
    each_once = [first_member_takes_over, crash, planned_failover, slow_load, first_member_takes_over, cut_off]
    return {
        "defaults": list(itertools.islice(cycle, 2 * failovers)),
        "loading": [first_member_takes_over, slow_load, slow_load],
        "cut-off": [first_member_takes_over, isolation, first_member_takes_over, cut_off, cut_off],
        "discovery-port": each_once,
        "frozen-host": [first_member_takes_over, freeze],
        "restart-all": [first_member_takes_over, restart_of_all, restart_of_all],
        "password": [first_member_takes_over, freeze, rolling_restart, restart_of_all, *each_once],
    }[scenario]


@dataclass
class Example:
    """The source files of a program, by their names."""

    name: str
    files: dict
    # For Java: the folder of the libraries if it has another name, and the class to run.
    library: str = ""
    main_class: str = "example.Visits"
    # The workers that must report a success. Others count from their first one.
    workers: tuple = ()


class Program:
    def __init__(self, scenario, example, command, is_client):
        self.name = example.name
        self.command = command
        self.is_client = is_client
        self.problems = []
        self.last_success = dict.fromkeys(example.workers, 0)
        self.last_failure = (0, "")
        self.slowest_recovery = 0

        self.log = open(LOGS / f"{scenario}-{self.name}.log", "a", buffering=1)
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
            match = re.match(r"(?:(\d+) )?(ok|failed) ", line)
            if match and match[2] == "ok":
                self.last_success[match[1]] = now
                continue

            self.log.write(f"{time.strftime('%T')} {line}")
            if match:
                self.last_failure = (now, line.strip())

    def works_since(self, since):
        """Whether each worker has had a success since then."""
        return min(self.last_success.values(), default=0) > since

    def judge(self, fault, began, deadline):
        failed_at, error = self.last_failure
        self.slowest_recovery = max(self.slowest_recovery, failed_at - began)
        if failed_at > deadline:
            self.problems.append(f"{fault}: {error}")
        elif not self.works_since(deadline):
            idle = [worker for worker, at in self.last_success.items() if at <= deadline]
            self.problems.append(f"{fault}: these workers stand still: {idle}")


def adapt(source, scenario):
    """Changes a file of the guide for the scenario."""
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
    guide = sources()

    # Spring's configuration is only safe as a whole, so no scenario changes it. No other program has a password.
    files = guide.pop("spring-boot") | {name: (SPRING / name).read_text() for name in ("MoreWorkers.java", "OtherParts.java")}
    yield Example("spring-boot", files, library="spring-session", workers=SPRING_WORKERS)
    if scenario == "password":
        return

    for name, files in guide.items():
        yield Example(name, {file: adapt(source, scenario) for file, source in files.items()})

    # Many applications will not follow the guide. With these settings, Lettuce looks for the primary in two other ways.
    for settings in ["read-from"] if scenario == "frozen-host" else ["read-from", "defaults"]:
        files = {
            "Counter.java": (SPRING / "Counter.java").read_text(),
            "application.yaml": adapt((SPRING / f"{settings}.yaml").read_text(), scenario),
        }
        yield Example(f"spring-{settings}", files, library="spring-boot", main_class="example.Counter")


def build(example):
    """Writes the files of an example, and compiles them. Returns the commands that run them."""
    # Scenarios with the same code share a folder, so that it is compiled once.
    code = "".join(source for name, source in example.files.items() if name != "application.yaml")
    folder = Path(f"{example.name}-{zlib.crc32(code.encode())}").resolve()
    folder.mkdir(exist_ok=True)
    for name, source in example.files.items():
        (folder / name).write_text(source)

    if java_files := list(folder.glob("*.java")):
        return [compilers.java(example.library or example.name, java_files, example.main_class, folder)]
    if "visits.go" in example.files:
        return [compilers.go(folder / "visits.go", folder)]
    return [[*INTERPRETERS[Path(name).suffix], folder / name] for name in example.files]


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
    chosen = os.environ.get("DOVETAIL_LIBRARIES", "").split()
    wanted = [example for example in examples(scenario) if example.name in chosen or not chosen]
    built = [(example, build(example)) for example in wanted]

    primary = shard.primary()
    if slow_load in faults:
        fill(primary)
    for example, commands in built:
        for command in commands:
            programs.append(Program(scenario, example, command, is_client=command[0] != "haproxy"))
    clients = [program for program in programs if program.is_client]
    await_start(clients, "before any fault")

    for number, fault in enumerate(faults, 1):
        shard.primary()
        name = f"{fault.__name__} (fault {number})"
        print(f"# {time.strftime('%T')} {name}")
        began = time.monotonic()
        for own_deadline in fault(shard):
            deadline = own_deadline or began + RECOVERY_SECS
            time.sleep(max(0, deadline - time.monotonic()) + WATCH_SECS)
            for client in clients:
                client.judge(name, began, deadline)
            if number == len(faults) and fault in (slow_load, cut_off):
                restart(clients, f"during {name}")

    for number, client in enumerate(clients, 1):
        result = "not ok" if client.problems else "ok"
        print(f"{result} {number} - {client.name}: errors for at most {client.slowest_recovery:.1f} s after a fault")
        for problem in client.problems:
            print(f"#   {problem}")
    return not any(client.problems for client in clients)


def main(scenario):
    password = f"--requirepass {PASSWORD}" if scenario == "password" else ""
    shard = Shard(scenario, f"--notify-keyspace-events Egx {password}")
    programs = []
    try:
        sys.exit(0 if run(scenario, shard, programs) else 1)
    finally:
        for program in programs:
            program.stop()
        shard.stop()


main(sys.argv[1])
