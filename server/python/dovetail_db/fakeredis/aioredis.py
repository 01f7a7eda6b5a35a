"""The stand-in for `fakeredis.aioredis`."""

from __future__ import annotations

import weakref
from asyncio import AbstractEventLoop, get_running_loop, open_connection, sleep  # Tests often replace these in `asyncio`.
from collections.abc import Callable
from typing import Any

from redis.asyncio import Connection, ConnectionPool, Redis
from redis.asyncio.retry import Retry

from .._node import with_driver_info
from .._time import TIMEOUT
from .._unpatched import connect
from ._client import ClientMixin
from ._server import FakeServer, is_subscription, redirect

__all__ = ["FakeAsyncConnection", "FakeAsyncRedisConnection", "FakeConnection", "FakeRedis", "FakeServer"]


class FakeConnection(Connection):
    """Like `fakeredis.FakeConnection`. It also works in one event loop after another, and need not be closed."""

    _loop: AbstractEventLoop | None = None
    _close_socket: Callable[[], object] | None = None

    def __init__(self, **options: Any) -> None:
        self._fake_server = redirect(options)
        self._has_subscribed = False
        super().__init__(**with_driver_info(options))

    def __del__(self, *_: Any) -> None:
        """Does not warn of an open connection, unlike redis-py."""

    async def _connect(self) -> None:
        self._reader, self._writer = await open_connection(sock=connect(self.host, self.port, TIMEOUT))
        if self._close_socket:
            self._close_socket()
        # In `__del__`, the transport could have been collected first, with a warning.
        self._close_socket = weakref.finalize(self, _abort, self._writer)

    async def connect(self) -> None:
        self._enter_running_loop()
        await super().connect()  # type: ignore[no-untyped-call]

    async def disconnect(self, *args: Any, **options: Any) -> None:
        self._enter_running_loop()
        await super().disconnect(*args, **options)

    async def send_command(self, *args: Any, **options: Any) -> None:
        self._enter_running_loop()
        await super().send_command(*args, **options)
        if is_subscription(args[0]):
            self._has_subscribed = True
            self._fake_server._catch_up()

    async def read_response(self, *args: Any, **options: Any) -> Any:
        if self._has_subscribed:
            self._fake_server._catch_up()
            # The loop reads the socket in its next iteration, but only after it has resumed this task.
            await sleep(0)
            await sleep(0)
        return await super().read_response(*args, **options)

    def _enter_running_loop(self) -> None:
        """Drops the socket if it belongs to another event loop. redis-py then opens a new one."""
        loop = get_running_loop()
        if loop is not self._loop and self._close_socket:
            self._close_socket()
            self._reader = self._writer = None
        self._loop = loop


def _abort(writer: Any) -> None:
    if writer.is_closing():
        return
    try:
        writer.transport.abort()
    except RuntimeError:
        # The loop is closed, so it cannot close the socket any more, and the transport would warn about that.
        if socket := getattr(writer.transport, "_sock", None):
            socket.close()
            writer.transport._sock = None


class FakeRedis(ClientMixin, Redis):  # type: ignore[misc]
    """A `redis.asyncio.Redis`, which shares data by the same rules as `fakeredis.FakeRedis`."""

    _real_client = Redis
    _pool_class = ConnectionPool
    _connection_class = FakeConnection
    _retry_class = Retry

    def __del__(self, *_: Any) -> None:
        """Leaves the socket to its connection, which can close it even after the end of its event loop."""


FakeAsyncConnection = FakeAsyncRedisConnection = FakeConnection
