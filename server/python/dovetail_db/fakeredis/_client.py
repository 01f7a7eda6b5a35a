"""`FakeRedis` and `FakeConnection`, and what their versions for asyncio share with them."""

from __future__ import annotations

import inspect
import socket
import threading
from typing import Any

from redis import Connection, ConnectionPool, Redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from .._node import with_driver_info
from .._unpatched import connect
from ._server import FakeServer, anonymous_server, is_subscription, redirect, server_at, take_kind


class FakeConnection(Connection):
    """A connection to `server`, or else to the server that all connections with the same address share."""

    def __init__(self, **options: Any) -> None:
        self._fake_server = redirect(options)
        self._has_subscribed = False
        self._subscribing = threading.RLock()
        super().__init__(**with_driver_info(options))  # type: ignore[no-untyped-call]

    def _connect(self) -> Any:
        # With an unpatched socket, a blocking command would stop all green threads.
        if getattr(socket.socket, "__module__", "").startswith(("gevent.", "eventlet.")):
            return super()._connect()  # type: ignore[no-untyped-call]
        return connect(self.host, self.port, self.socket_timeout)

    # With fakeredis, a subscription is in effect at once, and `get_message()` finds a message without a timeout.
    def send_command(self, *args: Any, **options: Any) -> None:
        if not is_subscription(args[0]):
            super().send_command(*args, **options)  # type: ignore[no-untyped-call]
            return

        with self._subscribing:
            super().send_command(*args, **options)  # type: ignore[no-untyped-call]
            self._has_subscribed = True
            self._fake_server._catch_up()

    def can_read(self, timeout: float = 0) -> bool:
        if self._has_subscribed:
            self._fake_server._catch_up()
        has_input = super().can_read(timeout)

        # RQ unsubscribes, and then tells its listening thread to stop. A thread that got the reply in between would wait for
        # another minute. fakeredis does no I/O, so there the sender keeps running.
        with self._subscribing:
            return has_input


class ClientMixin:
    """Gives a client of redis-py a pool of fake connections."""

    _real_client: Any
    _pool_class: Any
    _connection_class: Any
    _retry_class: Any

    def __init__(self, *args: Any, server: FakeServer | None = None, connected: bool = True, **options: Any) -> None:
        take_kind(options)
        # fakeredis ignores the arguments that redis-py does not know, such as those of a pool or of an older version.
        signature = inspect.signature(self._real_client)
        known = {name: value for name, value in options.items() if name in signature.parameters}
        options = signature.bind_partial(*args, **known).arguments
        makes_pool = options.get("connection_pool") is None
        if makes_pool:
            options["connection_pool"] = self._new_pool(server, options)
            if server is None:
                # The constructor of fakeredis ignores this argument, except for asyncio.
                options["connection_pool"].connection_kwargs["connected"] = connected or self._real_client is Redis

        super().__init__(**options)
        self.auto_close_connection_pool = makes_pool

    @classmethod
    def from_url(cls, url: str, **options: Any) -> Any:
        """Returns a client for `server`, or else for the server that all clients with this address share."""
        take_kind(options)
        is_single = options.pop("single_connection_client", False)
        connected = options.pop("connected", True)
        pool = cls._pool_class.from_url(url, **options)
        cls._make_fake(pool)
        if options.get("server") is None:
            pool.connection_kwargs["connected"] = connected

        client = cls(connection_pool=pool, single_connection_client=is_single)
        client.auto_close_connection_pool = True
        return client

    def _new_pool(self, server: FakeServer | None, options: dict[str, Any]) -> Any:
        # By default, redis-py retries for seconds during an outage. This client only translates the options, and never connects.
        no_retry = self._retry_class(NoBackoff(), 0)
        plain = {"single_connection_client": False, "unix_socket_path": None, "ssl": False, "credential_provider": None}
        template = self._real_client(**with_driver_info({"retry": no_retry, "socket_timeout": None, **options, **plain}))
        template.auto_close_connection_pool = False

        pool = template.connection_pool
        pool.connection_kwargs.update({"server": server} if server or "host" in options else anonymous_server())
        self._make_fake(pool)
        return pool

    @classmethod
    def _make_fake(cls, pool: Any) -> None:
        pool.connection_class = cls._connection_class
        pool.connection_kwargs["server"] = server_at(pool.connection_kwargs)


class FakeRedis(ClientMixin, Redis):
    """A `redis.Redis` for `server`. Without one, clients with the same `host` and `port` share their data.

    A client with neither `server` nor `host` has its own data.
    """

    _real_client = Redis
    _pool_class = ConnectionPool
    _connection_class = FakeConnection
    _retry_class = Retry


class FakeStrictRedis(FakeRedis):
    """The older name of `FakeRedis`."""
