"""Moves sockets to the simulated network when they connect to one of its addresses.

Such a socket keeps its real, unconnected file descriptor, which holds its options and its timeout.
"""

from __future__ import annotations

import errno
import os
import select
import socket
import sys
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any, NoReturn

from .._resp import Argument
from .._time import Duration
from . import _owners
from ._errors import MisuseError
from ._patches import register, replace_attribute
from ._session import DEFAULT_CLIENT, Session, scopes, timeout_argument

# These are multicast addresses, to which a real socket cannot connect. So no guard is needed once the simulation has ended.
_NETWORK = "233.252.0."

_real_connect = socket.socket.connect
_real_connect_ex = socket.socket.connect_ex
_real_poll = select.poll
_real_select = select.select


@dataclass
class _Link:
    """The simulated side of a socket."""

    session: Session
    connection: int
    machine: str
    peer: tuple[str, int]
    # Bytes that `MSG_PEEK` has shown, and that the next read returns.
    peeked: bytes = b""
    is_shut_down: bool = False

    def shut_down(self, fd: int) -> None:
        if not self.is_shut_down:
            self.is_shut_down = True
            del self.session.connections[fd]
            self.session.close_later(self.connection)


# By file descriptor. A link outlives its simulation if its socket does.
_links: dict[int, _Link] = {}


class _SimulatedSocket(socket.socket):
    # With the layout of its base class, an existing socket can change to this class.
    __slots__ = ()

    def send(self, data: Any, flags: int = 0, /) -> int:
        link = self._link()
        if (scope := scopes.get()) and scope[-1] != link.machine:
            raise MisuseError(
                f"this client belongs to the machine {link.machine!r}, but is used on "
                f"{scope[-1]!r}. Create it inside the `with` block of its machine."
            )
        return int(self._request("SEND", bytes(data)))

    def sendall(self, data: Any, flags: int = 0, /) -> None:
        rest = bytes(data)
        while rest:
            rest = rest[self.send(rest) :]

    def sendmsg(self, buffers: Iterable[Any], *_: Any) -> int:
        return self.send(b"".join(buffers))

    def recv(self, size: int, flags: int = 0, /) -> bytes:
        if flags not in (0, socket.MSG_PEEK):
            raise MisuseError("a simulated socket supports no flag of `recv` other than MSG_PEEK")
        link = self._link()
        if link.is_shut_down:
            return b""

        data: bytes = link.peeked or self._request("RECV", size)
        link.peeked = data if flags & socket.MSG_PEEK else data[size:]
        return data[:size]

    def recv_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> int:
        view = memoryview(buffer).cast("B")
        data = self.recv(nbytes or len(view), flags)
        view[: len(data)] = data
        return len(data)

    def getsockopt(self, level: int, option: int, *length: Any) -> Any:
        if (level, option) != (socket.SOL_SOCKET, socket.SO_ERROR):
            return super().getsockopt(level, option, *length)
        try:
            self._request("FINISH-CONNECT")
        except BlockingIOError:
            return 0
        except OSError as error:
            return error.errno
        return 0

    def getpeername(self) -> tuple[str, int]:
        return self._link().peer

    def getsockname(self) -> tuple[str, int]:
        """Returns the client's address. The simulator does not reveal the port."""
        link = self._link()
        return link.session.hosts[link.machine], 0

    def shutdown(self, how: int, /) -> None:
        if how != socket.SHUT_RDWR:
            raise MisuseError("the simulator cannot shut down one direction of a connection")
        self._link().shut_down(self.fileno())

    def detach(self) -> NoReturn:
        raise MisuseError("a simulated socket cannot be detached, so it does not support TLS")

    def _real_close(self) -> None:
        """Closes the connection. The base class calls this when no `makefile` needs it any more."""
        if link := _links.pop(self.fileno(), None):
            link.shut_down(self.fileno())
        super()._real_close()  # type: ignore[misc]

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        # When Python exits, the globals of this module may be gone already.
        if not is_finalizing():
            self._real_close()

    def _link(self) -> _Link:
        link = _links.get(self.fileno())
        if link is None:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        return link

    def _request(self, verb: str, *arguments: Argument) -> Any:
        link = self._link()
        if link.is_shut_down:
            raise BrokenPipeError(errno.EPIPE, os.strerror(errno.EPIPE))
        if link.session is not _running_session():
            # A client that serves several simulations reconnects after this error.
            raise ConnectionResetError(errno.ECONNRESET, "the simulation has ended")

        timeout = timeout_argument(self.gettimeout())
        return link.session.request(verb, link.connection, timeout, *arguments)


def _running_session() -> Session:
    # After an `OSError`, a client would connect again, and report an unreachable network instead of the cause.
    if Session.running is None:
        raise MisuseError("the simulation has ended, or belongs to the parent process")
    return Session.running


def _session_for(address: Any) -> Session | None:
    is_simulated = isinstance(address, tuple) and str(address[0]).startswith(_NETWORK)
    return _running_session() if is_simulated else None


def _connect(sock: socket.socket, address: Any) -> None:
    session = _session_for(address)
    if session is None or sock.type != socket.SOCK_STREAM:
        _real_connect(sock, address)
        return

    session.check_thread()
    if type(sock) is not socket.socket:
        raise MisuseError(f"the simulator cannot connect a {type(sock).__name__}")
    machine = _owners.machine_of_caller(session)
    if machine == DEFAULT_CLIENT:
        session.default_client()

    target = f"{address[0]}:{address[1]}"
    timeout = sock.gettimeout()
    if timeout == 0:
        connection = session.request("START-CONNECT", machine, target)
    else:
        connection = session.request("CONNECT", machine, target, timeout_argument(timeout))

    sock.__class__ = _SimulatedSocket
    _links[sock.fileno()] = _Link(session, connection, machine, (address[0], address[1]))
    session.connections[sock.fileno()] = connection
    if timeout == 0:
        raise BlockingIOError(errno.EINPROGRESS, os.strerror(errno.EINPROGRESS))


def _connect_ex(sock: socket.socket, address: Any) -> int:
    if _session_for(address) is None:
        return _real_connect_ex(sock, address)
    try:
        _connect(sock, address)
    except OSError as error:
        return error.errno or errno.EWOULDBLOCK
    return 0


def wait(session: Session, interests: list[tuple[int, str]], timeout: Duration | None) -> list[tuple[int, str]]:
    """Returns those pairs of a file descriptor and "r" or "w" that are ready."""
    # A socket without a connection is ready, because using it does not block.
    ready = [(fd, kind) for fd, kind in interests if fd not in session.connections or (kind == "r" and _links[fd].peeked)]
    if ready:
        return ready

    # The numbers of file descriptors differ between runs, but those of connections do not.
    ordered = sorted((session.connections[fd], kind, fd) for fd, kind in interests)
    words: list[Argument] = [word for number, kind, _ in ordered for word in (number, kind)]
    positions = session.request("WAIT", timeout_argument(timeout), *words)
    return [(ordered[at][2], ordered[at][1]) for at in positions]


class _Poll:
    """A `select.poll` that also takes simulated sockets. redis-py uses it with hiredis."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._real = _real_poll()
        self._masks: dict[int, int] = {}

    def register(self, file: Any, mask: int = select.POLLIN | select.POLLOUT) -> None:
        self._real.register(file, mask)
        self._masks[_descriptor(file)] = mask

    modify = register

    def unregister(self, file: Any) -> None:
        self._real.unregister(file)
        del self._masks[_descriptor(file)]

    def poll(self, milliseconds: float | None = None) -> list[tuple[int, int]]:
        if _links.keys().isdisjoint(self._masks):
            return self._real.poll(milliseconds)
        if not self._masks.keys() <= _links.keys():
            raise MisuseError("one call cannot wait for both real and simulated sockets")

        flags = {"r": select.POLLIN, "w": select.POLLOUT}
        interests = [(fd, kind) for fd, mask in self._masks.items() for kind in flags if mask & flags[kind]]
        timeout = None if milliseconds is None or milliseconds < 0 else milliseconds / 1000

        events: dict[int, int] = {}
        for fd, kind in wait(self._session, interests, timeout):
            events[fd] = events.get(fd, 0) | flags[kind]
        return list(events.items())


def _descriptor(file: Any) -> int:
    return file if isinstance(file, int) else int(file.fileno())


def _select(
    session: Session, read: Any, write: Any, errors: Any, timeout: float | None = None
) -> tuple[list[Any], list[Any], list[Any]]:
    read, write = list(read), list(write)
    interests = [(_descriptor(file), "r") for file in read]
    interests += [(_descriptor(file), "w") for file in write]
    if not any(fd in _links for fd, _ in interests):
        return _real_select(read, write, errors, timeout)
    if not all(fd in _links for fd, _ in interests):
        raise MisuseError("one call cannot wait for both real and simulated sockets")

    ready = wait(session, interests, timeout)
    readable = [file for file in read if (_descriptor(file), "r") in ready]
    writable = [file for file in write if (_descriptor(file), "w") in ready]
    return readable, writable, []


register(_real_poll, _Poll)
register(_real_select, _select)


def install(undo: ExitStack) -> None:
    replace_attribute(undo, socket.socket, "connect", _connect)
    replace_attribute(undo, socket.socket, "connect_ex", _connect_ex)
