"""Counts what the libraries in the table of docs/retries.md really apply when a fault interrupts them, and reports in TAP.

Each library has a program in `counts`. It runs with the library's `defaults`, or with the settings that send a write only `once`.
It reads a kind of request and a key from each line, and answers `ok` or `failed`. In a transaction, it prints `watching` after its
WATCH, and waits for another line.
"""

import contextlib
import signal
import subprocess
import sys
import time
from pathlib import Path

import compilers
from guide import PROGRAMS
from shard import LOGS, PORTS, Shard, ask, wait_for

SOURCES = Path(__file__).with_name("counts")

# The primary must keep waiting for its replicas while they are stopped.
PATIENT_MEMBERS = "--quorum-election-timeout-ms 60000 --repl-ack-timeout-ms 60000"
# Longer than the default timeout of Jedis, Redisson and go-redis, and the pause before their next attempt.
LATE_SECS = 8

# What goes wrong at the defaults, as the guide says. Everything else must be applied at most once.
KNOWN_TRAPS = {
    "lettuce defaults": {"incr_closed", "batch_closed", "script_closed", "watch_closed"},
    "redisson defaults": {"batch_closed", "script_closed"},
    "go-redis defaults": {"incr_closed", "incr_late", "batch_closed", "script_closed"},
}


class Client:
    def __init__(self, library, settings, command):
        self.name = f"{library} {settings}"
        self.has_watch = library != "redisson"
        with open(LOGS / f"counts-{library}-{settings}.log", "w") as log:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": log}
            self.process = subprocess.Popen([*command, settings], **pipes, text=True, bufsize=1)

    def key(self, trial):
        return f"{self.name.replace(' ', ':')}:{trial}"

    def send(self, kind, trial):
        print(kind, self.key(trial), file=self.process.stdin)

    def answer(self):
        return self.process.stdout.readline().strip() or sys.exit(f"{self.name} has ended")

    def works(self):
        """Also opens the connections for the next trial. During that, the library might ask a member that is stopped."""
        for kind in "incr", "batch":
            self.send(kind, "probe")
            if self.answer() != "ok":
                return False
        return True


def start_clients():
    def folder(name):
        path = Path(f"counts-{name}").resolve()
        path.mkdir()
        return path

    def java(library, main_class, *more_sources):
        sources = [SOURCES / "Requests.java", SOURCES / f"{main_class}.java", *more_sources]
        return compilers.java(library, sources, main_class, folder(library))

    spring_settings = PROGRAMS / "spring-boot/RedisSettings.java"

    go = compilers.go(SOURCES / "counts.go", folder("go"))
    needs_settings = {
        "lettuce": java("spring-boot", "LettuceRequests", spring_settings),
        "redisson": java("redisson", "RedissonRequests"),
        "go-redis": [*go, "go-redis"],
    }
    others = {"jedis": java("jedis", "JedisRequests"), "rueidis": [*go, "rueidis"]}

    clients = [Client(library, "defaults", command) for library, command in (needs_settings | others).items()]
    return clients + [Client(library, "once", command) for library, command in needs_settings.items()]


@contextlib.contextmanager
def replicas_stopped(shard, primary):
    """Meanwhile, the primary applies writes, but holds back their replies."""
    replicas = [shard.processes[port] for port in PORTS if port != primary]
    for replica in replicas:
        replica.send_signal(signal.SIGSTOP)
    yield
    for replica in replicas:
        replica.send_signal(signal.SIGCONT)


def interrupt_writes(shard, clients, trial, kind, fault):
    """Causes the `fault` after the primary has applied the write of each client. Yields what became of each write."""
    primary = shard.primary()

    def key_count():
        return ask(primary, "INFO keyspace")["db0"]["keys"]

    expected = key_count() + len(clients)
    with replicas_stopped(shard, primary):
        for client in clients:
            client.send(kind, trial)
        wait_for("the writes", lambda: key_count() == expected)
        fault(primary)

    for client in clients:
        answer = client.answer()
        count = int(ask(primary, f"GET {client.key(trial)}"))
        yield client, count > 1, f"applied {count} times, {answer}"


def interrupt_transactions(shard, clients, trial, fault):
    """Causes the `fault` between WATCH and MULTI, and changes the key. Yields what became of that change."""
    clients = [client for client in clients if client.has_watch]
    for client in clients:
        client.send("watch", trial)
        assert client.answer() == "watching", client.name

    fault(shard)
    primary = shard.primary()
    for client in clients:
        wait_for("a write", lambda: ask(primary, f"SET {client.key(trial)} confirmed"))

    for client in clients:
        client.send("exec", trial)
        answer = client.answer()
        value = ask(primary, f"GET {client.key(trial)}")
        yield client, value != "confirmed", f"the value is {value}, {answer}"


def run(shard, clients):
    def close(primary):
        ask(primary, "CLIENT KILL TYPE normal")

    def delay(_):
        time.sleep(LATE_SECS)

    trials = {
        "incr_closed": (interrupt_writes, "incr", close),
        "incr_late": (interrupt_writes, "incr", delay),
        "batch_closed": (interrupt_writes, "batch", close),
        "script_closed": (interrupt_writes, "script", close),
        "watch_closed": (interrupt_transactions, lambda shard: close(shard.primary())),
        "watch_planned_failover": (interrupt_transactions, Shard.move_primary_on),
    }

    results = []
    for trial, (interrupt, *arguments) in trials.items():
        for client in clients:
            wait_for(client.name, client.works)

        for client, is_wrong, outcome in interrupt(shard, clients, trial, *arguments):
            results.append(is_wrong == (trial in KNOWN_TRAPS.get(client.name, ())))
            print(f"{'ok' if results[-1] else 'not ok'} {len(results)} - {client.name} {trial}: {outcome}")
    return all(results)


def main():
    shard = Shard("counts", PATIENT_MEMBERS)
    clients = []
    try:
        # Lettuce asks the first member whenever it opens a connection, so that one must not be stopped.
        shard.move_primary(PORTS[0])
        clients = start_clients()
        sys.exit(0 if run(shard, clients) else 1)
    finally:
        for client in clients:
            client.process.kill()
        shard.stop()


main()
