"""Refuses what would run beside the simulation or wait in real time, and so lead to a result that is not true."""

from __future__ import annotations

import _thread
import functools
import importlib
import os
import queue
import select
import signal
import subprocess
import sys
import threading
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from multiprocessing.process import BaseProcess
from typing import Any, NoReturn

from ._errors import MisuseError
from ._patches import register, replace_attribute, replace_method, simulated
from ._session import Session

_THREADS = "Run concurrent clients as asyncio tasks, or turn off the feature that needs the thread."
_PROCESSES = "Another process has neither the simulated network nor its clock."
_LOOPS = "Use blocking calls, or `asyncio.run` with its default event loop."
_CLOCKS = "Use `advance`, or `Simulation(start=...)`."

# The functions through which other libraries take over the scheduling or the clock, by module, with the advice.
_LIBRARIES = {
    "gevent.hub": (["Hub.switch"], _LOOPS),
    "gevent.monkey": (["patch_all"], _LOOPS),
    "eventlet.hubs.hub": (["BaseHub.switch"], _LOOPS),
    "eventlet.patcher": (["monkey_patch"], _LOOPS),
    "trio._core._run": (["setup_runner"], _LOOPS),
    "uvloop": (["Loop.run_forever", "Loop.run_until_complete"], _LOOPS),
    "freezegun.api": (["_freeze_time.start"], _CLOCKS),
    # time-machine patches the built-in functions in place. It has no effect on their replacements, and version 2 crashes on them.
    "time_machine": (["travel.start"], _CLOCKS),
}

_real_acquire = _thread.LockType.acquire
_real_get = queue.SimpleQueue.get
_real_start = threading.Thread.start
_real_popen = subprocess.Popen.__init__
_real_start_new_thread = _thread.start_new_thread
_real_wait = threading.Condition.wait
_real_alarm = signal.alarm
_real_setitimer = signal.setitimer


def _refusing(what: str, advice: str) -> Callable[..., NoReturn]:
    def refuse(session: Session, *_args: object, **_kwargs: object) -> NoReturn:
        session.refuse(what, advice)

    return refuse


def _is_called_by(*modules: str) -> bool:
    return any(frame.f_globals.get("__name__") in modules for frame, _ in traceback.walk_stack(sys._getframe()))


def _is_watchdog() -> bool:
    """Returns whether pytest-timeout is the caller. Its timer must follow the real clock."""
    return _is_called_by("pytest_timeout")


def _start_process(session: Session, *args: Any, **kwargs: Any) -> None:
    # These modules only ask a program about this machine, often while a library is imported.
    if not _is_called_by("ctypes.util", "platform"):
        session.refuse("starting a process", _PROCESSES)
    _real_popen(*args, **kwargs)


def _start_thread(session: Session, thread: threading.Thread) -> None:
    if not _is_watchdog():
        session.refuse(f"starting the thread {thread.name!r}", _THREADS)
    _real_start(thread)


def _start_new_thread(session: Session, *args: Any) -> int:
    if not _is_watchdog():
        session.refuse("`_thread.start_new_thread`", _THREADS)
    return _real_start_new_thread(*args)


def _wait_alone(session: Session, has_ended: Callable[[float], object], timeout: float) -> None:
    """Lets a timeout pass that only another thread could cut short. `has_ended` waits for that in real time."""
    has_other_threads = len(sys._current_frames()) > 1
    if has_other_threads and has_ended(timeout):
        session.refuse("waiting for another thread", _THREADS)
    session.sleep(timeout)


def _acquire(session: Session, lock: Any, blocking: bool = True, timeout: float = -1) -> bool:
    """The timeouts of `Event`, `Condition`, `Semaphore`, `Queue` and `Future` all end up here."""
    if not blocking or timeout <= 0:
        return _real_acquire(lock, blocking, timeout)
    if _real_acquire(lock, False):
        return True
    _wait_alone(session, functools.partial(_real_acquire, lock, True), timeout)
    return False


def _wait(session: Session, condition: threading.Condition, timeout: float | None = None) -> bool:
    if timeout is None and not _is_watchdog():
        session.refuse("waiting for another thread", _THREADS)
    return _real_wait(condition, timeout)


def _get(session: Session, items: queue.SimpleQueue[Any], block: bool = True, timeout: float | None = None) -> Any:
    if block and items.empty():
        if timeout is None:
            session.refuse("waiting for another thread", _THREADS)
        session.sleep(timeout)
    return _real_get(items, False)


def _alarm(session: Session, seconds: int) -> int:
    if seconds:
        session.refuse("the timer of `signal.alarm`", "It would follow the real clock.")
    return _real_alarm(0)


def _setitimer(session: Session, which: int, seconds: float, interval: float = 0) -> tuple[float, float]:
    if seconds and not _is_watchdog():
        session.refuse("the timer of `signal.setitimer`", "It would follow the real clock.")
    return _real_setitimer(which, seconds, interval)


def _register_functions(module: Any, names: str, advice: str) -> None:
    for name in names.split():
        if original := getattr(module, name, None):
            register(original, _refusing(f"`{module.__name__}.{name}`", advice))


register(_thread.start_new_thread, _start_new_thread)
register(signal.alarm, _alarm)
register(signal.setitimer, _setitimer)
_register_functions(signal, "pause sigwait sigwaitinfo sigtimedwait", "Nothing in a simulation sends signals.")
_register_functions(os, "fork forkpty system posix_spawn posix_spawnp", _PROCESSES)
_register_functions(select, "kqueue devpoll", "Use `select.poll` or `selectors.PollSelector`.")


def _library_in_control() -> str | None:
    """Returns the library that has replaced the clock or the sockets already."""
    checks: dict[str, Callable[[Any], object]] = {
        "gevent.monkey": lambda module: module.saved,
        "eventlet.patcher": lambda module: module.already_patched,
        "freezegun.api": lambda module: module.freeze_factories,
        "time_machine": lambda module: module.escape_hatch.is_travelling(),
    }
    return next((name for name, is_active in checks.items() if name in sys.modules and is_active(sys.modules[name])), None)


def _guard_library(undo: ExitStack, module_name: str) -> None:
    paths, advice = _LIBRARIES[module_name]
    for path in paths:
        *parents, name = path.split(".")
        owner = functools.reduce(getattr, parents, sys.modules[module_name])
        refuse = _refusing(module_name.partition(".")[0], advice)
        replace_attribute(undo, owner, name, simulated(getattr(owner, name), refuse))


def _guard_libraries(undo: ExitStack) -> None:
    """Guards the libraries that are loaded, and those that get imported during the simulation."""
    guards = undo.enter_context(ExitStack())
    for module_name in _LIBRARIES:
        if sys.modules.get(module_name):
            _guard_library(guards, module_name)

    # Python has no public hook that runs after an import.
    machinery = vars(importlib)["_bootstrap"]
    real_load = machinery._load_unlocked

    def load(spec: Any) -> Any:
        module = real_load(spec)
        if spec.name in _LIBRARIES:
            _guard_library(guards, spec.name)
        return module

    replace_attribute(undo, machinery, "_load_unlocked", load)


def install(undo: ExitStack) -> None:
    if module_name := _library_in_control():
        _, advice = _LIBRARIES[module_name]
        raise MisuseError(f"a simulation cannot start while {module_name.partition('.')[0]} is active. {advice}")
    _guard_libraries(undo)

    methods: list[tuple[Any, str, Callable[..., Any]]] = [
        (threading.Thread, "start", _start_thread),
        (threading.Condition, "wait", _wait),
        (ThreadPoolExecutor, "submit", _refusing("a thread pool", _THREADS)),
        (subprocess.Popen, "__init__", _start_process),
        (BaseProcess, "start", _refusing("starting a process", _PROCESSES)),
    ]
    for owner, name, function in methods:
        replace_attribute(undo, owner, name, simulated(getattr(owner, name), function))
    replace_method(undo, _thread.LockType, "acquire", simulated(_real_acquire, _acquire))
    replace_method(undo, queue.SimpleQueue, "get", simulated(_real_get, _get))
