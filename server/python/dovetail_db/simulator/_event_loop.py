"""An event loop on the simulated network and clock, which `asyncio.run` uses in a simulation."""

from __future__ import annotations

import asyncio
import selectors
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from . import _sockets
from ._errors import MisuseError
from ._patches import register, replace_attribute, simulated
from ._session import Session

_EVENTS = {"r": selectors.EVENT_READ, "w": selectors.EVENT_WRITE}

_FOREIGN_LOOP = "this event loop does not belong to the simulation. Write a plain `def` test, and call `asyncio.run` inside it."

_real_run_forever = asyncio.BaseEventLoop.run_forever


class _Selector(selectors.SelectSelector):
    def __init__(self, session: Session) -> None:
        super().__init__()
        self._session = session
        # The first file of a loop is the socket through which other threads wake it.
        self._wakeup: int | None = None

    def register(self, fileobj: Any, events: int, data: Any = None) -> selectors.SelectorKey:
        key = super().register(fileobj, events, data)
        if self._wakeup is None:
            self._wakeup = key.fd
        elif key.fd not in self._session.connections:
            self.unregister(fileobj)
            raise MisuseError("an event loop in a simulation cannot use real sockets or pipes")
        return key

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        keys = self.get_map()
        interests = [
            (key.fd, kind)
            for key in keys.values()
            for kind, event in _EVENTS.items()
            if key.events & event and key.fd != self._wakeup
        ]
        ready = _sockets.wait(self._session, interests, timeout)
        return [(keys[fd], _EVENTS[kind]) for fd, kind in ready]


class _EventLoop(asyncio.SelectorEventLoop):
    def __init__(self, session: Session) -> None:
        super().__init__(_Selector(session))

    def run_in_executor(  # type: ignore[override]
        self, executor: Any, func: Callable[..., Any], *args: Any
    ) -> asyncio.Future[Any]:
        """Calls the function at once, because a thread would not follow the seed."""
        future = self.create_future()
        try:
            future.set_result(func(*args))
        except Exception as error:
            future.set_exception(error)
        return future


def _run_forever(session: Session, loop: asyncio.BaseEventLoop) -> None:
    # Any other loop would wait in real time for a clock that stands still.
    if not isinstance(loop, _EventLoop):
        raise MisuseError(_FOREIGN_LOOP)
    _real_run_forever(loop)


register(asyncio.new_event_loop, _EventLoop)


def install(undo: ExitStack) -> None:
    if asyncio._get_running_loop():
        raise MisuseError(_FOREIGN_LOOP)
    run_forever = simulated(_real_run_forever, _run_forever)
    replace_attribute(undo, asyncio.BaseEventLoop, "run_forever", run_forever)
