"""Moves sockets to the simulated network when they connect to one of its addresses.

Such a socket keeps its real, unconnected file descriptor, which holds its options and its timeout.
"""

from __future__ import annotations

import errno
import os
import socket
import sys
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any, NoReturn, cast

from .._resp import Argument
from .._server import Server
from .._time import Duration
from . import _owners
from ._errors import MisuseError
from ._patches import replace_attribute, simulated
from ._session import DEFAULT_CLIENT, ClientProcess, Session, State, microseconds, scopes, timeout_argument

# These are multicast addresses, to which a real socket cannot connect. So no guard is needed once the simulation has ended.
_NETWORK = "233.252.0."

# Like the buffer of a real socket, this limit keeps the pressure on a server whose client reads slowly.
_READ_AHEAD_MAX = 64 * 1024

_real_connect = socket.socket.connect
_real_connect_ex = socket.socket.connect_ex

# macOS has another name for the first one.
_KEEPALIVE_OPTIONS = [getattr(socket, name, None) for name in ("TCP_KEEPIDLE", "TCP_KEEPINTVL", "TCP_KEEPCNT")]
_KEEPALIVE_OPTIONS[0] = _KEEPALIVE_OPTIONS[0] or getattr(socket, "TCP_KEEPALIVE", None)

# These options would end a wait or a connection.
_REFUSED_OPTIONS = {
    "SO_RCVTIMEO": socket.SOL_SOCKET,
    "SO_SNDTIMEO": socket.SOL_SOCKET,
    "SO_LINGER": socket.SOL_SOCKET,
    "TCP_USER_TIMEOUT": socket.IPPROTO_TCP,
}


@dataclass
class _Link:
    """The simulated side of a socket."""

    session: Session
    connection: int
    process: ClientProcess
    peer: tuple[str, int]
    # Bytes that `MSG_PEEK` or `has_ended` has seen, and that the next read returns.
    peeked: bytes = b""
    is_shut_down: bool = False

    def has_ended(self) -> bool:
        """Returns whether the end of the stream has arrived, even behind unread bytes."""
        if self.is_shut_down or self.session is not Session.running:
            return True

        while len(self.peeked) < _READ_AHEAD_MAX:
            try:
                data = self.session.request("RECV", self.connection, 0, _READ_AHEAD_MAX)
            except OSError as error:
                return not isinstance(error, BlockingIOError)
            if not data:
                return True
            self.peeked += data
        return False

    def shut_down(self, fd: int) -> None:
        if not self.is_shut_down:
            self.is_shut_down = True
            del self.session.connections[fd]
            self.session.close_later(self.connection)


# By file descriptor. A link outlives its simulation if its socket does.
links: dict[int, _Link] = {}


class _SimulatedSocket(socket.socket):
    # With the layout of its base class, an existing socket can change to this class.
    __slots__ = ()

    def send(self, data: Any, flags: int = 0, /) -> int:
        link = self._link()
        if link.process.state is State.KILLED and self.gettimeout() == 0:
            # asyncio would log an error. The task ends at its next `await`.
            return len(data)
        if link.session is Session.running and (scope := scopes.get()) and scope[-1].name != link.process.name:
            link.session.refuse(
                f"using a client that belongs to the machine {link.process.name!r} on {scope[-1].name!r}",
                "Create it inside the `with` block of its machine.",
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
            self._link().session.refuse("a flag of `recv` other than MSG_PEEK", "Leave it out.")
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

    def setsockopt(self, *option: Any) -> None:
        super().setsockopt(*option)
        self.apply_options()

    def apply_options(self) -> None:
        """Hands the options of the real socket to the simulator."""
        link, option = self._link(), super().getsockopt
        if link.is_shut_down or link.session is not Session.running:
            return

        for name, level in _REFUSED_OPTIONS.items():
            if hasattr(socket, name) and any(option(level, getattr(socket, name), 16)):
                link.session.refuse(f"the socket option {name}", "Use `settimeout`, or TCP keepalive.")

        keepalive: list[int] = []
        if option(socket.SOL_SOCKET, socket.SO_KEEPALIVE):
            idle, interval, count = (option(socket.IPPROTO_TCP, name or 0) for name in _KEEPALIVE_OPTIONS)
            keepalive = [microseconds(idle), microseconds(interval), count]
        link.session.request("KEEPALIVE", link.connection, *keepalive)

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
        return link.session.hosts[link.process.name], 0

    def shutdown(self, how: int, /) -> None:
        if how != socket.SHUT_RDWR:
            self._link().session.refuse("shutting down one direction of a connection", "Use SHUT_RDWR.")
        self._link().shut_down(self.fileno())

    def detach(self) -> NoReturn:
        self._link().session.refuse("detaching a socket, as TLS does,", "Connect without TLS.")

    def _real_close(self) -> None:
        """Closes the connection. The base class calls this when no `makefile` needs it any more."""
        if link := links.pop(self.fileno(), None):
            link.shut_down(self.fileno())
        super()._real_close()  # type: ignore[misc]

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        # When Python exits, the globals of this module may be gone already.
        if not is_finalizing():
            self._real_close()

    def _link(self) -> _Link:
        link = links.get(self.fileno())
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

        link.session.check_running(link.process)
        timeout = timeout_argument(self.gettimeout())
        try:
            return link.session.request(verb, link.connection, timeout, *arguments)
        except TimeoutError as error:
            # A machine without power does not answer ARP either. When keepalive gives up, Linux reports that instead.
            if error.errno == errno.ETIMEDOUT and link.peer[0] in link.session.unpowered:
                raise OSError(errno.EHOSTUNREACH, os.strerror(errno.EHOSTUNREACH)) from None
            raise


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
        session.refuse(f"a {type(sock).__name__}", "Connect without TLS, and with the sockets of the standard library.")
    process = _owners.process_of_caller(session)
    session.check_running(process)
    machine = process.name
    if machine == DEFAULT_CLIENT:
        session.default_client()

    target = f"{address[0]}:{address[1]}"
    timeout = sock.gettimeout()
    if timeout == 0:
        connection = session.request("START-CONNECT", machine, target)
    else:
        connection = session.request("CONNECT", machine, target, timeout_argument(timeout))

    sock.__class__ = _SimulatedSocket
    links[sock.fileno()] = _Link(session, connection, process, (address[0], address[1]))
    session.connections[sock.fileno()] = connection
    cast(_SimulatedSocket, sock).apply_options()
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
    for fd, _ in interests:
        if fd in session.connections:
            session.check_running(links[fd].process)

    # A socket without a connection is ready, because using it does not block.
    ready = [(fd, kind) for fd, kind in interests if fd not in session.connections or (kind == "r" and links[fd].peeked)]
    if ready:
        return ready

    # The numbers of file descriptors differ between runs, but those of connections do not.
    ordered = sorted((session.connections[fd], kind, fd) for fd, kind in interests)
    words: list[Argument] = [word for number, kind, _ in ordered for word in (number, kind)]
    positions = session.request("WAIT", timeout_argument(timeout), *words)
    return [(ordered[at][2], ordered[at][1]) for at in positions]


def _refuse_real_server(session: Session, _server: Server, connection: Any) -> None:
    # A simulated server can have the same port as a real one.
    if not str(connection.host).startswith(_NETWORK):
        session.refuse("a server of `dovetail_db.Server` or of the stand-in for fakeredis", "Use `add_server`.")


def install(undo: ExitStack) -> None:
    replace_attribute(undo, Server, "_before_request", simulated(Server._before_request, _refuse_real_server))
    replace_attribute(undo, socket.socket, "connect", _connect)
    replace_attribute(undo, socket.socket, "connect_ex", _connect_ex)
