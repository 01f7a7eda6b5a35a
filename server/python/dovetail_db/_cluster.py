"""A cluster of several shards."""

from __future__ import annotations

from itertools import combinations
from typing import TYPE_CHECKING, Any

from ._node import Directive, import_redis
from ._server import Server
from ._time import TIMEOUT, Duration
from ._topology import Topology, require

if TYPE_CHECKING:
    import redis
    import redis.asyncio

_SLOTS = 16384


class Cluster(Topology):
    """Starts `shards` primaries with `replicas` replicas each, and returns when every node serves the same map of slots.

    A primary with a replica is replaced when it has been silent for `down_after`, a `timedelta` or seconds of real time.
    `wait_until_ready` shortens that wait. Other keyword arguments are directives for each server, as in `Server`.
    """

    def __init__(self, shards: int = 3, *, replicas: int = 0, down_after: Duration = 5.0, **directives: Directive) -> None:
        if shards < 1 or replicas < 0:
            raise ValueError("a cluster needs at least one shard, and the number of replicas cannot be negative")

        super().__init__(down_after)
        defaults: dict[str, Directive] = {
            "cluster_enabled": True,
            "cluster_node_timeout": self._down_after_ms,
            # Otherwise the short timeout of `_settle` could make every replica too stale for a failover.
            "cluster_replica_validity_factor": 0,
            # CLUSTER SLOTS lists a replica only after it has received something.
            "repl_ping_replica_period": 1,
        }
        with self._stopping_on_error():
            for _ in range(shards * (replicas + 1)):
                self._start_server(defaults, directives)
            self._form(shards)
            self.wait_until_ready()

    @property
    def url(self) -> str:
        """The URL of a running node, from which a cluster client finds the others."""
        return self._any_node().url

    @property
    def primaries(self) -> list[Server]:
        """The primaries, in the order of their slots. During a failover, this waits as `wait_until_ready` does."""
        ranges = self._settle("the cluster", self._settled_slots, TIMEOUT)
        return list(dict.fromkeys(primary for _, primary in ranges))

    def primary_for(self, key: str | bytes) -> Server:
        """Returns the primary that serves a key."""
        ranges = self._settle("the cluster", self._settled_slots, TIMEOUT)
        slot = self._any_node()._call("CLUSTER", "KEYSLOT", key)
        for slots, primary in ranges:
            if slot in slots:
                return primary
        raise LookupError(f"no node serves the slot {slot}")

    def client(self, **options: Any) -> redis.RedisCluster:
        """Returns a new redis-py client. The options are those of `redis.RedisCluster`."""
        client: redis.RedisCluster = import_redis("redis").RedisCluster.from_url(self._any_node()._url_for(options), **options)
        return client

    def async_client(self, **options: Any) -> redis.asyncio.RedisCluster:
        """Returns such a client for asyncio."""
        url = self._any_node()._url_for(options)
        client: redis.asyncio.RedisCluster = import_redis("redis.asyncio").RedisCluster.from_url(url, **options)
        return client

    def wait_until_ready(self, timeout: float = TIMEOUT) -> None:
        """Waits until the running nodes agree on a running primary for each slot, and the replicas are in sync.

        Raises `TimeoutError` after `timeout` seconds, for example if a dead primary has no replica.
        """
        self._settle("the cluster", self._settled_slots, timeout)

    def _set_down_after(self, millis: int) -> None:
        for server in self._running():
            server._call("CONFIG", "SET", "cluster-node-timeout", millis)

    def _any_node(self) -> Server:
        running = self._running()
        require(bool(running), "no node of the cluster is running")
        return running[0]

    def _form(self, shards: int) -> None:
        primaries, replicas = self.servers[:shards], self.servers[shards:]
        for index, primary in enumerate(primaries):
            primary._call("CLUSTER", "ADDSLOTSRANGE", _SLOTS * index // shards, _SLOTS * (index + 1) // shards - 1)

        # Distinct epochs and direct introductions save the nodes rounds of gossip.
        for epoch, server in enumerate(self.servers, start=1):
            server._call("CLUSTER", "SET-CONFIG-EPOCH", epoch)
        for server, other in combinations(self.servers, 2):
            server._call("CLUSTER", "MEET", other.host, other.port, str(other._process.cluster_port))

        for index, replica in enumerate(replicas):
            self._replicate(replica, primaries[index % shards])

    def _replicate(self, replica: Server, primary: Server) -> None:
        # The replica refuses until it has met the primary.
        primary_id = primary._call("CLUSTER", "MYID")
        self._wait_for("the nodes to meet", lambda: replica._call("CLUSTER", "REPLICATE", primary_id), TIMEOUT)

    def _settled_slots(self) -> list[tuple[range, Server]]:
        agreed = _slot_map(self._any_node())
        listed = {port for _, _, primary, replicas in agreed for port in (primary, *replicas)}

        for server in self._running():
            require(server._info("CLUSTER", "INFO")["cluster_state"] == "ok", f"{server!r} reports that the cluster is down")
            require(_slot_map(server) == agreed, "the nodes have different maps of the slots")
            info = server._info("INFO", "replication")
            if info["role"] != "master":
                require(info["master_link_status"] == "up" and server.port in listed, f"{server!r} is not in sync")

        return [(range(first, last + 1), self._server_on(primary)) for first, last, primary, _ in agreed]


def _slot_map(server: Server) -> list[tuple[int, int, int, list[int]]]:
    """Returns the first and last slot of each range, the port of its primary, and the ports of its replicas."""
    ranges = server._call("CLUSTER", "SLOTS")
    return sorted((first, last, primary[1], sorted(node[1] for node in replicas)) for first, last, primary, *replicas in ranges)
