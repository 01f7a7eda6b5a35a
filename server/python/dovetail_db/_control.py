"""The connection over which this package controls a server."""

from __future__ import annotations

from typing import Any

from . import _resp
from ._time import TIMEOUT
from ._unpatched import connect, socket, threading


class ServerError(RuntimeError):
    """A server has not started, cannot be reached, or has refused a command."""


class ConnectionLost(ServerError):
    """The connection has closed before the reply, so the command may or may not have run."""


class Control:
    """A connection for all threads, which is opened again if the test has closed it."""

    def __init__(self, host: str, port: int, password: str | None) -> None:
        self._address = (host, port)
        self._password = password
        self._lock = threading.Lock()
        self._socket: socket.socket | None = None

    def call(self, *args: _resp.Argument) -> Any:
        """Sends a command and returns its reply. An error reply raises `ServerError`."""
        with self._lock:
            try:
                reply = _exchange(self._connected(), *args)
            except (OSError, EOFError) as error:
                self.close()
                kind = ConnectionLost if isinstance(error, (ConnectionError, EOFError)) else ServerError
                raise kind(f"the server on port {self._address[1]} does not answer {args[0]!s}: {error}") from error
            except BaseException:
                # After Ctrl-C, the next command would get the reply to this one.
                self.close()
                raise

        if isinstance(reply, _resp.ErrorReply):
            raise ServerError(reply.message)
        return reply

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def after_fork(self) -> None:
        """Leaves the connection to the parent process. The child opens its own when it needs one."""
        self._lock = threading.Lock()
        self.close()

    def _connected(self) -> socket.socket:
        if self._socket is not None and _is_open(self._socket):
            return self._socket

        self.close()
        self._socket = connect(*self._address, TIMEOUT)
        if self._password:
            # If the password has changed, the error of the command itself says so.
            _exchange(self._socket, "AUTH", self._password)

        # After one test command, the connection may run them whatever the test does to passwords and ACL rules.
        _exchange(self._socket, "TEST.CLOCK", "GET")
        return self._socket


def to_dict(reply: list[Any]) -> dict[str, Any]:
    """Converts a reply in which names and values alternate."""
    return {name.decode(): value for name, value in zip(reply[::2], reply[1::2], strict=True)}


def _exchange(connection: socket.socket, *args: _resp.Argument) -> Any:
    connection.sendall(_resp.encode(*args))
    with connection.makefile("rb") as stream:
        return _resp.read(stream)


def _is_open(connection: socket.socket) -> bool:
    """Whether the server has kept the connection. `CLIENT KILL` or `timeout` may have closed it."""
    connection.setblocking(False)
    try:
        connection.recv(1, socket.MSG_PEEK)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    finally:
        connection.settimeout(TIMEOUT)
    return False
