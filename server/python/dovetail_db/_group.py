"""A primary with replicas and automatic failover."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING, Any, Literal

from ._control import to_dict
from ._node import Directive, Node, for_pool, import_redis
from ._server import Server
from ._time import TIMEOUT, Duration
from ._topology import Topology, require

if TYPE_CHECKING:
    import redis
    import redis.asyncio

_SENTINELS = 3

# In milliseconds. With the usual periods, sentinels take seconds to find each other and to notice a new role.
_SENTINEL_PERIODS = {"info-period": 200, "ping-period": 200, "publish-period": 200, "ask-period": 100, "tilt-period": 1000}


class ReplicatedGroup(Topology):
    """Starts a primary and its replicas, and returns when they are in sync and could fail over.

    With `mode="async"`, three sentinels watch the servers, as with Redis. With `mode="quorum"`, the servers elect their
    primary, lose no acknowledged write, and answer Sentinel's discovery commands themselves.

    A primary is replaced when it has been silent for `down_after`, a `timedelta` or seconds of real time. `failover` and
    `wait_for_primary` shorten that wait. Other keyword arguments are directives for each server, as in `Server`.
    """

    name = "mymaster"
    """The name under which clients ask the sentinels for the primary."""

    sentinels: list[Node]
    """The nodes that clients ask for the primary. In the mode `quorum`, these are the servers."""

    def __init__(
        self,
        mode: Literal["async", "quorum"] = "async",
        *,
        replicas: int = 2,
        down_after: Duration = 5.0,
        **directives: Directive,
    ) -> None:
        if mode not in ("async", "quorum"):
            raise ValueError(f"the mode must be 'async' or 'quorum', but is {mode!r}")
        if replicas < 1:
            raise ValueError("a group needs at least one replica")

        super().__init__(down_after)
        self.mode = mode
        self.sentinels = []
        with self._stopping_on_error():
            start = self._start_async if mode == "async" else self._start_quorum
            start(replicas + 1, directives)
            self.wait_for_primary()

    @property
    def primary(self) -> Server:
        """The current primary. During a failover, this waits as `wait_for_primary` does."""
        return self.wait_for_primary()

    @property
    def replicas(self) -> list[Server]:
        """The running servers other than the primary."""
        primary = self.primary
        return [server for server in self._running() if server is not primary]

    @property
    def sentinel_addresses(self) -> list[tuple[str, int]]:
        """The host and port of each sentinel, as `redis.Sentinel` takes them."""
        return [(sentinel.host, sentinel.port) for sentinel in self.sentinels]

    def client(self, **options: Any) -> redis.Redis:
        """Returns a new redis-py client that asks the sentinels for the primary, and so follows a failover."""
        client: redis.Redis = self._new_client("redis", options)
        return client

    def async_client(self, **options: Any) -> redis.asyncio.Redis:
        """Returns such a client for asyncio."""
        client: redis.asyncio.Redis = self._new_client("redis.asyncio", options)
        return client

    def failover(self, timeout: float = TIMEOUT) -> Server:
        """Kills the primary, and returns its successor. The old primary stays dead until you `restart` it."""
        self.wait_for_primary(timeout).kill()
        return self.wait_for_primary(timeout)

    def wait_for_primary(self, timeout: float = TIMEOUT) -> Server:
        """Returns the primary, once all running sentinels name it and all other running servers replicate from it.

        Raises `TimeoutError` after `timeout` seconds, for example if no majority is running.
        """
        return self._settle("a primary", self._settled_primary, timeout)

    def _new_client(self, module: str, options: dict[str, Any]) -> Any:
        # Without a timeout, a paused sentinel would block the client. Retries would only delay asking the next one.
        no_retry = import_redis(f"{module}.retry").Retry(import_redis("redis.backoff").NoBackoff(), 0)
        discovery = {"password": self.sentinels[0]._password, "socket_timeout": 2, "retry": no_retry}
        sentinel = import_redis(module).Sentinel(self.sentinel_addresses, sentinel_kwargs=discovery)
        return sentinel.master_for(self.name, **{"password": self.servers[0]._password, **for_pool(options)})

    def _start_async(self, count: int, directives: dict[str, Directive]) -> None:
        for _ in range(count):
            self._start_server({}, directives)

        primary, *replicas = self.servers
        for replica in replicas:
            replica._call("REPLICAOF", primary.host, primary.port)
            replica._call("CONFIG", "REWRITE")

        # Sentinels that split their votes try again after twice the failover timeout.
        settings: dict[str, str | int] = {"down-after-milliseconds": self._down_after_ms, "failover-timeout": 2000}
        if primary._password:
            settings["auth-pass"] = primary._password

        for _ in range(_SENTINELS):
            sentinel = _Sentinel()
            self.sentinels.append(sentinel)
            self._nodes.append(sentinel)
            sentinel._tune()
            sentinel._call("SENTINEL", "MONITOR", self.name, primary.host, primary.port, _SENTINELS // 2 + 1)
            for name, value in settings.items():
                sentinel._call("SENTINEL", "SET", self.name, name, value)

    def _start_quorum(self, count: int, directives: dict[str, Directive]) -> None:
        # Each member must know all addresses when it starts.
        ports = [_reserve_port() for _ in range(count)]
        defaults: dict[str, Directive] = {
            "quorum_members": [f"127.0.0.1:{port}" for port in ports],
            "quorum_election_timeout_ms": self._down_after_ms,
        }
        for port in ports:
            self._start_server({**defaults, "port": port}, directives)
        self.sentinels.extend(self.servers)

    def _running_sentinels(self) -> list[Node]:
        return [sentinel for sentinel in self.sentinels if sentinel.is_running]

    def _set_down_after(self, millis: int) -> None:
        for sentinel in self._running_sentinels():
            if self.mode == "quorum":
                sentinel._call("CONFIG", "SET", "quorum-election-timeout-ms", millis)
            else:
                sentinel._call("SENTINEL", "SET", self.name, "down-after-milliseconds", millis)

    def _settled_primary(self) -> Server:
        sentinels = self._running_sentinels()
        addresses = [sentinel._call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", self.name) for sentinel in sentinels]
        require(bool(addresses) and all(addresses), "a sentinel knows no primary, or none is running")
        require(all(address == addresses[0] for address in addresses), "the sentinels name different primaries")

        primary = self._server_on(int(addresses[0][1]))
        require(primary._info("INFO", "replication")["role"] == "master", f"{primary!r} is not a primary yet")

        replicas = [server for server in self._running() if server is not primary]
        for replica in replicas:
            info = replica._info("INFO", "replication")
            is_linked = info.get("master_port") == str(primary.port) and info.get("master_link_status") == "up"
            require(is_linked, f"{replica!r} does not replicate from {primary!r}")

        if self.mode == "quorum":
            require(len(replicas) + 1 > len(self.servers) // 2, "no majority of the servers is running")
        else:
            for sentinel in sentinels:
                self._require_able_to_fail_over(sentinel, replicas)
        return primary

    def _require_able_to_fail_over(self, sentinel: Node, replicas: list[Server]) -> None:
        primary = to_dict(sentinel._call("SENTINEL", "MASTER", self.name))
        require(primary["flags"] == b"master", f"{sentinel!r} sees the primary as {primary['flags'].decode()}")
        require(int(primary["num-other-sentinels"]) >= _SENTINELS - 1, f"{sentinel!r} has not found the other sentinels")

        known = map(to_dict, sentinel._call("SENTINEL", "REPLICAS", self.name))
        healthy = {int(seen["port"]) for seen in known if seen["flags"] == b"slave" and seen["master-link-status"] == b"ok"}
        require(all(replica.port in healthy for replica in replicas), f"{sentinel!r} has not found all replicas")


class _Sentinel(Node):
    def __init__(self) -> None:
        super().__init__({"sentinel": []}, has_config_file=True)

    def restart(self) -> None:
        super().restart()
        self._tune()

    def _tune(self) -> None:
        for name, period in _SENTINEL_PERIODS.items():
            self._call("SENTINEL", "DEBUG", name, period)


def _reserve_port() -> int:
    """Returns a port that a server can listen on, but that the kernel does not give to anyone else for a while.

    The side that closes a connection first stays in TIME_WAIT, and only a socket with SO_REUSEADDR can bind its port.
    """
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()):
        listener.accept()[0].close()
        return int(listener.getsockname()[1])
