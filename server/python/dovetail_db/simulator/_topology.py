"""The machines, groups and clusters of a simulation."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal

from .._node import import_redis
from .._time import Duration
from ._errors import MisuseError
from ._session import Session, State, microseconds, scopes

if TYPE_CHECKING:
    import redis

Mode = Literal["async", "quorum"]


@dataclass(frozen=True)
class Node:
    """A machine. Its `name`, such as "server1", appears in the timeline."""

    name: str
    host: str
    port: int
    _session: Session = field(repr=False)

    @property
    def address(self) -> tuple[str, int]:
        """The host and the port."""
        return self.host, self.port

    @property
    def url(self) -> str:
        """The address for `redis.from_url`."""
        return f"redis://{self.host}:{self.port}"

    def client(self, **options: Any) -> redis.Redis:
        """Returns a new redis-py client of this server. The options are those of `redis.Redis`."""
        client: redis.Redis = import_redis("redis").Redis(self.host, self.port, **options)
        return client


class Client(Node):
    """A machine for your code, which runs on it inside `with client:`.

    A client of redis-py stays on the machine on which it was created, also after the block. If the client is killed,
    its block ends without an error.
    """

    def __enter__(self) -> Client:
        if self._session is not Session.running:
            raise MisuseError(f"the simulation of {self.name!r} has ended")
        process = self._session.processes[self.name]
        if process.state is not State.RUNNING:
            raise MisuseError(f"the client {self.name!r} is {process.state.name.lower()}")
        scopes.set((*scopes.get(), process))
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> bool:
        process = self._session.process_in_scope()
        scopes.set(scopes.get()[:-1])

        was_unwound = process.state is State.KILLED and isinstance(error, asyncio.CancelledError)
        if was_unwound:
            _forget_cancellation()

        # The code of the enclosing block goes on, unless it has been killed meanwhile.
        enclosing = self._session.process_in_scope()
        if enclosing.state is State.KILLED and (error is None or was_unwound):
            self._session.check_running(enclosing)
        return was_unwound


def _forget_cancellation() -> None:
    """A task that has been cancelled would take each later timeout for a cancellation."""
    task: Any = asyncio._get_running_loop() and asyncio.current_task()
    while task and task.cancelling():
        task.uncancel()


class Group:
    """A primary with its replicas, and their sentinels."""

    name = "mymaster"
    """The name under which clients ask the sentinels for the primary."""

    def __init__(self, session: Session, description: Any, *, servers_answer_as_sentinels: bool = False) -> None:
        self._session = session
        self._servers_answer_as_sentinels = servers_answer_as_sentinels
        self._number, servers, sentinels = description
        self.servers = tuple(parse_node(Node, session, server) for server in servers)
        self.sentinels = tuple(parse_node(Node, session, sentinel) for sentinel in sentinels)

    @property
    def sentinel_addresses(self) -> list[tuple[str, int]]:
        """The first argument of `redis.Sentinel`. In a `quorum` group, the servers answer in their place."""
        if not self.sentinels and not self._servers_answer_as_sentinels:
            raise MisuseError("this group has no sentinels: pass `sentinels=3` to `add_group`, or use the client of a server")
        return [sentinel.address for sentinel in self.sentinels or self.servers]

    def client(self, **options: Any) -> redis.Redis:
        """Returns a new redis-py client that asks the sentinels for the primary. The options are those of `master_for`."""
        client: redis.Redis = import_redis("redis").Sentinel(self.sentinel_addresses).master_for(self.name, **options)
        return client

    def primary(self) -> Node | None:
        """Returns the current primary, or `None` if there is none."""
        found = self._session.request("PRIMARY", self._number)
        return parse_node(Node, self._session, found) if found else None

    def wait_for_primary(self, timeout: Duration = 60) -> Node:
        """Lets time pass until there is a primary, and returns it. Can raise `TimeoutError`."""
        found = self._session.request("WAIT-PRIMARY", self._number, microseconds(timeout))
        return parse_node(Node, self._session, found)

    def wait_for_failover(self, old: Node, timeout: Duration = 60) -> Node:
        """Lets time pass until the primary is not `old`, and returns it. Can raise `TimeoutError`."""
        name = name_of(self._session, old)
        found = self._session.request("WAIT-FAILOVER", self._number, name, microseconds(timeout))
        return parse_node(Node, self._session, found)


class Cluster:
    """A cluster, with a `Group` for each of its `shards`."""

    def __init__(self, session: Session, description: Any) -> None:
        self._session = session
        self._number, shards = description
        self._shards = {shard[0]: Group(session, shard) for shard in shards}
        self.shards = tuple(self._shards.values())
        self.servers = tuple(server for shard in self.shards for server in shard.servers)

    def client(self, **options: Any) -> redis.RedisCluster:
        """Returns a new redis-py client that knows all servers. The options are those of `redis.RedisCluster`."""
        module = import_redis("redis.cluster")
        nodes = [module.ClusterNode(*server.address) for server in self.servers]
        client: redis.RedisCluster = module.RedisCluster(startup_nodes=nodes, **options)
        return client

    def shard_of(self, key: str | bytes) -> Group | None:
        """Returns the shard that serves `key`, or `None` if no shard does."""
        return self._shards.get(self._session.request("SHARD-OF", self._number, key))


def parse_node[N: Node](cls: type[N], session: Session, description: Any) -> N:
    name, host, port = description
    return cls(name.decode(), host.decode(), port, session)


def name_of(session: Session, node: object) -> str:
    if not isinstance(node, Node):
        raise MisuseError(f"expected a machine, but got {node!r}")
    if node._session is not session:
        raise MisuseError(f"{node.name!r} belongs to another simulation")
    return node.name
