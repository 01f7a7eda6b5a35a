"""A real Redis-compatible server for your tests, with a clock that you control and faults on demand.

    from dovetail_db import Server

    with Server() as server:
        client = server.client()
        client.set("session", "ann", ex=3600)
        server.clock.advance(3600)
        assert client.get("session") is None

With pytest, use the fixtures `dovetail`, `dovetail_session`, `dovetail_clock`, `dovetail_group` and `dovetail_cluster`.
For tests that use fakeredis, see `dovetail_db.fakeredis`.
"""

from ._clock import Clock
from ._cluster import Cluster
from ._control import ServerError
from ._faults import Faults
from ._group import ReplicatedGroup
from ._node import Node
from ._server import Server

__all__ = ["Clock", "Cluster", "Faults", "Node", "ReplicatedGroup", "Server", "ServerError"]
