"""An event loop on the simulated network and clock, which `asyncio.run` uses in a simulation."""

from __future__ import annotations

import asyncio
import functools
import selectors
from collections.abc import Callable
from contextlib import ExitStack
from contextvars import Context
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from . import _sockets
from ._errors import MisuseError
from ._patches import register, replace_attribute, simulated
from ._session import DEFAULT_CLIENT, ClientProcess, Session, State, scopes

_EVENTS = {"r": selectors.EVENT_READ, "w": selectors.EVENT_WRITE}

_USE_RUN = "Write a plain `def` test, and call `asyncio.run` inside it."

# A blocking call stops all tasks, also those of other machines. For this long, a real machine could be as slow.
_STALL_US_MAX = 50_000

_real_run_forever = asyncio.BaseEventLoop.run_forever
_real_run = asyncio.Handle._run
_real_cancel_all_tasks = vars(asyncio.runners)["_cancel_all_tasks"]

_loops: WeakSet[_EventLoop] = WeakSet()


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
            self._session.refuse("a real socket or pipe in an event loop", "It follows the real clock.")
        return key

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        keys = self.get_map()
        interests = [
            (key.fd, kind)
            for key in keys.values()
            for kind, event in _EVENTS.items()
            if key.events & event and key.fd != self._wakeup and _is_watched(key.fd)
        ]
        ready = _sockets.wait(self._session, interests, timeout)
        return [(keys[fd], _EVENTS[kind]) for fd, kind in ready]


def _is_watched(fd: int) -> bool:
    link = _sockets.links.get(fd)
    return link is None or link.process.state is State.RUNNING


class _EventLoop(asyncio.SelectorEventLoop):
    def __init__(self, session: Session) -> None:
        super().__init__(_Selector(session))
        self._session = session
        # The context of each task, oldest first. The order of `asyncio.all_tasks` would not follow the seed.
        self._contexts: WeakKeyDictionary[asyncio.Task[Any], Context] = WeakKeyDictionary()
        _loops.add(self)

    def call_soon(self, callback: Any, *args: Any, context: Context | None = None) -> asyncio.Handle:  # type: ignore[override]
        if context is not None and (task := _task_of(callback)):
            self._contexts.setdefault(task, context)
        return super().call_soon(callback, *args, context=context)

    def tasks(self) -> list[tuple[asyncio.Task[Any], ClientProcess]]:
        """Returns the unfinished tasks, each with the process that it runs in now."""
        return [(task, _process_of(self._session, context)) for task, context in self._contexts.items() if not task.done()]

    def schedule_again(self, handle: asyncio.Handle) -> None:
        vars(self)["_ready"].append(handle)

    def run_in_executor(  # type: ignore[override]
        self, executor: Any, func: Callable[..., Any], *args: Any
    ) -> asyncio.Future[Any]:
        """Calls the function at once, because a thread would not follow the seed. That is enough for `getaddrinfo`."""
        future, began_us = self.create_future(), self._session.elapsed_us
        try:
            future.set_result(func(*args))
        except Exception as error:
            future.set_exception(error)

        if self._session.elapsed_us != began_us:
            self._session.refuse("a function that waits in a thread of asyncio", "Use `redis.asyncio` and `asyncio.sleep`.")
        return future


def _task_of(callback: object) -> asyncio.Task[Any] | None:
    owner = getattr(callback, "__self__", None)
    return owner if isinstance(owner, asyncio.Task) else None


def _process_of(session: Session, context: Context) -> ClientProcess:
    scope = context.get(scopes)
    return scope[-1] if scope else session.processes[DEFAULT_CLIENT]


def _run(session: Session, handle: Any) -> None:
    """Runs one callback of the event loop, such as a step of a task, unless its client is paused."""
    loop, process, task = handle._loop, _process_of(session, handle._context), _task_of(handle._callback)
    if process.state is State.PAUSED:
        process.postponed.append(functools.partial(loop.schedule_again, handle))
        return

    began_us = session.elapsed_us
    _real_run(handle)

    # The cleanup of a killed task must not get past any `await`.
    if task and _process_of(session, handle._context).state is State.KILLED:
        task.cancel()

    if session.elapsed_us - began_us > _STALL_US_MAX:
        _refuse_stall(session, loop, task, (process, _process_of(session, handle._context)))


def _refuse_stall(session: Session, loop: _EventLoop, culprit: object, its_processes: tuple[ClientProcess, ...]) -> None:
    for task, process in loop.tasks():
        is_client = process.name != DEFAULT_CLIENT and process.state is State.RUNNING
        if is_client and task is not culprit and process not in its_processes:
            session.refuse(
                f"a blocking call while the client {process.name!r} has tasks",
                "It would stop them, too. Wait with `await asyncio.sleep`.",
            )


def kill(process: ClientProcess) -> None:
    """Marks a process as killed, and cancels its tasks."""
    process.end_pause(State.KILLED)
    for loop in _loops:
        running = asyncio.current_task(loop)
        for task, its_process in loop.tasks():
            if its_process is process and task is not running and not loop.is_closed():
                task.cancel()


def _cancel_all_tasks(session: Session, loop: asyncio.AbstractEventLoop) -> None:
    """`asyncio.run` waits for all tasks at its end, which those of a paused client would never reach."""
    for _, process in loop.tasks() if isinstance(loop, _EventLoop) else []:
        if process.state is State.PAUSED:
            session.request("KILL", process.name)
            kill(process)
    _real_cancel_all_tasks(loop)


def _run_forever(session: Session, loop: asyncio.BaseEventLoop) -> None:
    # Any other loop would wait in real time for a clock that stands still.
    if not isinstance(loop, _EventLoop):
        session.refuse("an event loop from outside the simulation", _USE_RUN)
    _real_run_forever(loop)


register(asyncio.new_event_loop, _EventLoop)


def install(undo: ExitStack) -> None:
    if asyncio._get_running_loop():
        raise MisuseError(f"this event loop does not belong to the simulation. {_USE_RUN}")
    run_forever = simulated(_real_run_forever, _run_forever)
    replace_attribute(undo, asyncio.BaseEventLoop, "run_forever", run_forever)
    replace_attribute(undo, asyncio.Handle, "_run", simulated(_real_run, _run))
    replace_attribute(undo, asyncio.runners, "_cancel_all_tasks", simulated(_real_cancel_all_tasks, _cancel_all_tasks))
