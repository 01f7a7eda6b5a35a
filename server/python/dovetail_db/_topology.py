"""What a replicated group and a cluster have in common."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Self

from ._clock import Clock
from ._control import ServerError
from ._node import Directive, Node
from ._server import Server
from ._time import TIMEOUT, Duration, attempts, to_millis

# How long a server may be silent while this package waits for the successor of one that it knows to be down.
_HURRIED_DOWN_AFTER_MS = 1000


class Topology(ABC):
    """Several nodes that stop together."""

    servers: list[Server]
    """All servers that hold data, also the dead ones, in a fixed order."""

    clock: Clock
    """The clock of all servers. A server that was paused or dead gets its time when it returns."""

    def __init__(self, down_after: Duration) -> None:
        self.servers = []
        self.clock = Clock()
        self._nodes: list[Node] = []
        self._down_after_ms = to_millis(down_after)
        # The servers that were paused or dead when the nodes last agreed.
        self._known_down: set[Server] = set()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        """Ends all processes and removes their files."""
        for node in self._nodes:
            node.stop()

    @contextmanager
    def _stopping_on_error(self) -> Iterator[None]:
        try:
            yield
        except BaseException:
            self.stop()
            raise

    def _start_server(self, defaults: Mapping[str, Directive], directives: Mapping[str, Directive]) -> None:
        for name in ("dir", "port", "cluster_port"):
            if name in directives:
                raise ValueError(f"each server needs its own {name}, so it cannot be set")
        for name in ("cluster_node_timeout", "quorum_election_timeout_ms"):
            if name in directives:
                raise ValueError(f"use down_after instead of {name}, which a failover would overwrite")

        login = {"masterauth": directives["requirepass"]} if "requirepass" in directives else {}
        server = Server._member({**defaults, **login, **directives}, self.clock)
        self.servers.append(server)
        self._nodes.append(server)

    def _running(self) -> list[Server]:
        return [server for server in self.servers if server.is_running]

    def _server_on(self, port: int) -> Server:
        """Returns the running server with this port."""
        for server in self._running():
            if server.port == port:
                return server
        raise ServerError(f"no server is running on port {port}")

    @abstractmethod
    def _set_down_after(self, millis: int) -> None:
        """Tells the running nodes after how much silence a server counts as down."""

    def _settle[T](self, what: str, check: Callable[[], T], timeout: float) -> T:
        """Waits until the nodes agree, which may take a failover.

        A short `down_after` would cause unwanted failovers on a busy machine, and a long one would make tests slow. So it
        is short only while the nodes have yet to notice that a server is down.
        """
        down = set(self.servers).difference(self._running())
        if down - self._known_down and self._down_after_ms > _HURRIED_DOWN_AFTER_MS:
            try:
                self._wait_for(what, lambda: self._set_down_after(_HURRIED_DOWN_AFTER_MS), timeout)
                self._wait_for(what, check, timeout)
            finally:
                self._wait_for(what, lambda: self._set_down_after(self._down_after_ms), TIMEOUT)

        result = self._wait_for(what, check, timeout)
        self._known_down = down
        return result

    def _wait_for[T](self, what: str, check: Callable[[], T], timeout: float) -> T:
        """Repeats `check` until it raises no `ServerError`."""
        reason = None
        for _ in attempts(timeout):
            try:
                return check()
            except ServerError as error:
                reason = error

        logs = "".join(f"\n--- {node!r}\n{node.log()}" for node in self._nodes if node.log())
        raise TimeoutError(f"gave up waiting for {what} after {timeout:g} seconds: {reason}{logs}")


def require(condition: bool, otherwise: str) -> None:
    """Fails the current attempt of `Topology._wait_for` unless the condition holds."""
    if not condition:
        raise ServerError(otherwise)
