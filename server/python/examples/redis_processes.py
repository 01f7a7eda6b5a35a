"""A primary, two replicas and three sentinels as processes of Redis, with the settings of a simulated group."""

from __future__ import annotations

import functools
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry


@dataclass(frozen=True)
class Machine:
    address: tuple[str, int]
    namespace: str | None = None

    def command(self, *words: str) -> list[str]:
        """Returns a command line that runs in the machine's network namespace, if it has one."""
        return ["ip", "netns", "exec", self.namespace, *words] if self.namespace else list(words)

    def ask(self, *command: str) -> Any:
        return _client(self.address).execute_command(*command)


@functools.cache
def _client(address: tuple[str, int]) -> Any:
    return redis.Redis(*address, protocol=2, socket_timeout=1, retry=Retry(NoBackoff(), 0))


class RedisGroup:
    """Starts `program` on six machines, and returns when the group is ready. Closing `cleanup` ends the processes."""

    def __init__(self, cleanup: ExitStack, program: str, machines: Sequence[Machine]) -> None:
        self.servers, self.sentinels = machines[:3], machines[3:]
        self.sentinel_addresses = [sentinel.address for sentinel in self.sentinels]
        self._cleanup, self._program = cleanup, program
        cleanup.callback(_client.cache_clear)
        self._processes: dict[Machine, subprocess.Popen[bytes]] = {}

        primary, *replicas = self.servers
        common = ["save ''", "repl-diskless-sync-delay 0"]
        self._start(primary, common)
        _wait_until(lambda: primary.ask("PING"))
        for replica in replicas:
            self._start(replica, [*common, f"replicaof {_words(primary)}"])
        _wait_until(lambda: all(replica.ask("INFO")["master_link_status"] == "up" for replica in replicas))

        # As in the simulator, the sentinels know all machines from the start, which saves seconds of discovery.
        ids = {sentinel: str(number) * 40 for number, sentinel in enumerate(self.sentinels, 1)}
        for sentinel in self.sentinels:
            others = [other for other in self.sentinels if other != sentinel]
            lines = [
                f"myid {ids[sentinel]}",
                f"monitor mymaster {_words(primary)} 2",
                "down-after-milliseconds mymaster 1000",
                "failover-timeout mymaster 6000",
                *(f"known-replica mymaster {_words(replica)}" for replica in replicas),
                *(f"known-sentinel mymaster {_words(other)} {ids[other]}" for other in others),
            ]
            self._start(sentinel, [f"sentinel {line}" for line in lines], "--sentinel")
        _wait_until(lambda: all(_sees_everybody(sentinel) for sentinel in self.sentinels))

    def wait_for_primary(self) -> Machine:
        return _wait_until(self._primary)

    def wait_for_failover(self, old: Machine, timeout: float = 120) -> Machine:
        return _wait_until(lambda: self._primary(other_than=old), timeout)

    def kill(self, machine: Machine) -> None:
        self._processes[machine].kill()
        self._processes[machine].wait()

    def _primary(self, other_than: Machine | None = None) -> Machine | None:
        """Returns the server that all sentinels name. Each machine has a port of its own."""
        named = {sentinel.ask("SENTINEL MASTER", "mymaster")["port"] for sentinel in self.sentinels}
        return next((server for server in self.servers if named == {server.address[1]} and server != other_than), None)

    def _start(self, machine: Machine, directives: list[str], *flags: str) -> None:
        folder = self._cleanup.enter_context(tempfile.TemporaryDirectory())
        host, port = machine.address
        config = Path(folder, "redis.conf")
        config.write_text("\n".join([f"bind {host}", f"port {port}", "protected-mode no", *directives]))

        command = machine.command(self._program, str(config), *flags)
        self._processes[machine] = subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL)
        self._cleanup.callback(self.kill, machine)


def _words(machine: Machine) -> str:
    return "{} {}".format(*machine.address)


def _sees_everybody(sentinel: Machine) -> bool:
    replicas = sentinel.ask("SENTINEL SLAVES", "mymaster")
    peers = sentinel.ask("SENTINEL SENTINELS", "mymaster")
    are_linked = all(replica["master-link-status"] == "ok" for replica in replicas)
    return are_linked and not any(other["is_disconnected"] for other in replicas + peers)


def _wait_until[T](check: Callable[[], T | None], timeout: float = 120) -> T:
    deadline = time.monotonic() + timeout
    while time.monotonic() < deadline:
        with suppress(redis.ConnectionError, redis.TimeoutError):
            if result := check():
                return result
        time.sleep(0.02)
    raise TimeoutError(f"Redis was not ready within {timeout} seconds")
