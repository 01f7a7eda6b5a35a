"""A single test server."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from ._clock import Clock
from ._control import ServerError
from ._fake_time import call_before_requests
from ._faults import Faults
from ._node import Directive, Node, nodes_on


class Server(Node):
    """Starts an empty server on a free port, and returns when it accepts commands.

    Keyword arguments are configuration directives, with `_` for `-`. A list stands for several words:

        Server(maxmemory="10mb", maxmemory_policy="allkeys-lru", appendonly=True, save=[60, 1])

    Raises `ServerError` with the server's own message if it cannot start.
    """

    clock: Clock
    """The server's clock. All servers of a group or cluster share one."""

    faults: Faults
    """Makes requests to this server fail."""

    def __init__(self, **directives: Directive) -> None:
        self._launch(directives, Clock(), has_config_file=False)

    @classmethod
    def _member(cls, directives: Mapping[str, Directive], clock: Clock) -> Server:
        """Starts a server of a group or a cluster."""
        server = cls.__new__(cls)
        server._launch(directives, clock, has_config_file=True)
        return server

    def _launch(self, directives: Mapping[str, Directive], clock: Clock, *, has_config_file: bool) -> None:
        call_before_requests(follow_fake_time)
        self.faults = Faults(self)
        self.clock = clock
        # A test that depends on the order of keys should pass always or never.
        super().__init__({"hash-seed": "test", **directives}, has_config_file=has_config_file)
        try:
            clock._add(self)
        except BaseException:
            self.stop()
            raise

    def reset(self) -> None:
        """Returns to the state at startup: keys, scripts, users, settings, faults and the clock.

        Clients stay connected and subscribed, and blocked ones time out. A blocked pipeline loses its connection.
        If the test has killed or restarted the server, or given it replicas, a new process takes its place.
        Raises `ServerError` for a server with `dir`, and for a member of a group or a cluster.
        """
        if self._has_config_file or "dir" in self._directives:
            raise ServerError("only a single server without `dir` can be reset: start a new one instead")

        self.clock._forget()
        self.resume()
        with suppress(ServerError):
            self._call("TEST.RESET")
            return

        self._discard()
        try:
            self._replace_process({"port": self.port})
        except ServerError:
            # Another program has taken the port while the server was down.
            self._replace_process({})
        self.clock._catch_up(self)

    def _variables(self) -> dict[str, str]:
        # At the real time, the server would drop keys from a fake past while it loads them.
        self.clock._follow()
        unix_ms = self.clock._expected_unix_ms()
        return {**super()._variables(), "DOVETAIL_TEST_CLOCK": "" if unix_ms is None else str(unix_ms)}

    def restart(self) -> None:
        super().restart()
        self.clock._catch_up(self)

    def resume(self) -> None:
        super().resume()
        if self.is_running and self in self.clock._behind:
            self.clock._catch_up(self)

    def _before_request(self, _connection: Any) -> None:
        """The simulator replaces this method, because this server cannot follow its clock."""
        self.clock._follow()


def follow_fake_time(connection: Any) -> None:
    """Brings the clock of a test server up to date before a client sends it a request."""
    for node in nodes_on(getattr(connection, "port", None)):
        if isinstance(node, Server):
            node._before_request(connection)
