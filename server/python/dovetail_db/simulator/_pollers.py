"""`select`, `poll`, `epoll` and `selectors` for simulated sockets."""

from __future__ import annotations

import os
import select
import selectors
import socket
import stat
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Any

from ._patches import register, replace_attribute, replace_method, simulated
from ._session import Session, current
from ._sockets import links, wait

_real_poll = select.poll
_real_select = select.select
_real_epoll: Any = getattr(select, "epoll", None)

# The method `register` of each built-in poller, by its class.
_real_register: dict[type, Any] = {cls: vars(cls)["register"] for cls in (type(_real_poll()), _real_epoll) if cls}

# epoll has the same values.
_FLAGS = {"r": select.POLLIN, "w": select.POLLOUT}
_POLLRDHUP = getattr(select, "POLLRDHUP", 0)
_SIMULATED_FLAGS = _POLLRDHUP | select.POLLIN | select.POLLOUT | select.POLLPRI | select.POLLERR | select.POLLHUP | select.POLLNVAL
_DEFAULT_MASK = select.POLLIN | select.POLLPRI | select.POLLOUT


def _descriptor(file: Any) -> int:
    return file if isinstance(file, int) else int(file.fileno())


def _is_pipe(fd: int) -> bool:
    """Returns whether a file is a pipe or a socket pair, with which an event loop wakes itself."""
    mode = os.fstat(fd).st_mode
    if not stat.S_ISSOCK(mode):
        return stat.S_ISFIFO(mode)
    with suppress(OSError), socket.socket(fileno=os.dup(fd)) as sock:
        return sock.family == socket.AF_UNIX and not sock.getpeername() and not sock.getsockname()
    return False


def _wait_with_pipes(session: Session, interests: list[tuple[int, str]], timeout: float | None) -> list[tuple[int, str]]:
    """Waits for simulated sockets. Pipes cannot become ready meanwhile, because no other code runs."""
    pipes = [(fd, kind) for fd, kind in interests if fd not in links]
    if not all(_is_pipe(fd) for fd, _ in pipes):
        session.refuse("waiting for real files and simulated sockets in one call", "The two follow different clocks.")

    ready = [pipe for pipe in pipes if _is_ready(*pipe)]
    return ready + wait(session, [(fd, kind) for fd, kind in interests if fd in links], 0 if ready else timeout)


def _is_ready(fd: int, kind: str) -> bool:
    poller = _real_poll()
    poller.register(fd, _FLAGS[kind])
    return bool(poller.poll(0))


def _wait_for_real_files[T](
    session: Session, ready: Callable[[float | None], list[T]], count: int, timeout: float | None
) -> list[T]:
    """Waits in real time. A timeout also passes in the simulation, so a wait for no file is a sleep."""
    if count == 0 and timeout is None:
        wait(session, [], None)

    found = ready(timeout) if count else []
    if not found and timeout is not None:
        session.sleep(timeout)
    return found


class _Poll:
    """A `select.poll` that also takes simulated sockets. redis-py uses it with hiredis."""

    def __init__(self, session: Session, real: Any = None) -> None:
        self._session = session
        self._real: Any = _real_poll() if real is None else real
        self._masks: dict[int, int] = {}

    def register(self, fd: Any, eventmask: int = _DEFAULT_MASK) -> None:
        _real_register[type(self._real)](self._real, fd, eventmask)
        self._masks[_descriptor(fd)] = eventmask

    def modify(self, fd: Any, eventmask: int) -> None:
        self._real.modify(fd, eventmask)
        self._masks[_descriptor(fd)] = eventmask

    def unregister(self, fd: Any) -> None:
        self._real.unregister(fd)
        del self._masks[_descriptor(fd)]

    def poll(self, timeout: float | None = None) -> list[tuple[int, int]]:
        seconds = None if timeout is None or timeout < 0 else timeout / 1000
        return self._wait(seconds, lambda _: self._real.poll(timeout))

    def _wait(self, timeout: float | None, ready: Callable[[float | None], list[tuple[int, int]]]) -> list[tuple[int, int]]:
        session = self._session
        if links.keys().isdisjoint(self._masks):
            if session is not current():
                return ready(timeout)
            return _wait_for_real_files(session, ready, len(self._masks), timeout)
        if any(mask & ~_SIMULATED_FLAGS for mask in self._masks.values()):
            session.refuse("a flag such as EPOLLET or EPOLLONESHOT", "Wait until a socket is readable or writable.")
        if any(mask & _POLLRDHUP and not mask & select.POLLIN for mask in self._masks.values()):
            session.refuse("POLLRDHUP without POLLIN", "Ask for both.")

        interests = [(fd, kind) for fd, mask in self._masks.items() for kind in _FLAGS if mask & _FLAGS[kind]]
        events: dict[int, int] = {}
        for fd, kind in _wait_with_pipes(session, interests, timeout):
            events[fd] = events.get(fd, 0) | _FLAGS[kind]
            if kind == "r" and self._masks[fd] & _POLLRDHUP and fd in links and links[fd].has_ended():
                events[fd] |= _POLLRDHUP
        return list(events.items())


class _Epoll(_Poll):
    """A level-triggered `select.epoll` that also takes simulated sockets. kombu uses it."""

    def __init__(self, session: Session, *args: Any, **kwargs: Any) -> None:
        super().__init__(session, _real_epoll(*args, **kwargs))

    def poll(self, timeout: float | None = None, maxevents: int = -1) -> list[tuple[int, int]]:
        # The kernel forgets a file when it is closed, and then refuses to modify its entry.
        registered, self._masks = self._masks, {}
        for fd, mask in registered.items():
            with suppress(OSError):
                self.modify(fd, mask)

        seconds = None if timeout is None or timeout < 0 else timeout
        events = self._wait(seconds, lambda _: self._real.poll(seconds, maxevents))
        return events[:maxevents] if maxevents > 0 else events

    def __getattr__(self, name: str) -> Any:
        return getattr(self._real, name)

    def __enter__(self) -> _Epoll:
        return self

    def __exit__(self, *_: object) -> None:
        self._real.close()


def _select(
    session: Session, read: Any, write: Any, errors: Any, timeout: float | None = None
) -> tuple[list[Any], list[Any], list[Any]]:
    read, write, errors = list(read), list(write), list(errors)
    descriptors = [_descriptor(file) for file in read + write + errors]
    if links.keys().isdisjoint(descriptors):

        def real_files(timeout: float | None) -> list[list[Any]]:
            lists = _real_select(read, write, errors, timeout)
            return list(lists) if any(lists) else []

        readable, writable, failed = _wait_for_real_files(session, real_files, len(descriptors), timeout) or ([], [], [])
        return readable, writable, failed

    interests = [(_descriptor(file), "r") for file in read] + [(_descriptor(file), "w") for file in write]
    ready = _wait_with_pipes(session, interests, timeout)
    readable = [file for file in read if (_descriptor(file), "r") in ready]
    writable = [file for file in write if (_descriptor(file), "w") in ready]
    return readable, writable, []


def _register_with_real_poller(session: Session, poller: Any, fd: Any, *args: Any, **kwargs: Any) -> None:
    if _descriptor(fd) in links:
        session.refuse("a poller from outside the simulation", "Create it inside, with `select.poll()` or `select.epoll()`.")
    _real_register[type(poller)](poller, fd, *args, **kwargs)


register(_real_poll, _Poll)
register(_real_select, _select)
if _real_epoll:
    register(_real_epoll, _Epoll)


def install(undo: ExitStack) -> None:
    for cls, original in _real_register.items():
        replace_method(undo, cls, "register", simulated(original, _register_with_real_poller))

    # These classes have stored the functions when they were defined.
    replace_attribute(undo, selectors.SelectSelector, "_select", staticmethod(simulated(_real_select, _select)))
    replace_attribute(undo, selectors.PollSelector, "_selector_cls", staticmethod(simulated(_real_poll, _Poll)))
    if _real_epoll:
        replace_attribute(undo, selectors.EpollSelector, "_selector_cls", staticmethod(simulated(_real_epoll, _Epoll)))
    # kqueue is not simulated, and code that asks for the default accepts any selector.
    if not _real_epoll:
        replace_attribute(undo, selectors, "DefaultSelector", selectors.PollSelector)
