"""Makes Python's clocks and random numbers follow the simulation."""

from __future__ import annotations

import ctypes
import gc
import os
import random
import subprocess
import sys
import threading
import time
import uuid
from contextlib import ExitStack
from datetime import datetime, timezone, tzinfo
from types import SimpleNamespace
from typing import NoReturn

from ._errors import MisuseError
from ._patches import register, replace_attribute, simulated
from ._session import Session, microseconds

# Code often uses 0 for "long ago", so the monotonic clock starts well after it.
_UPTIME_US = 100_000 * 1_000_000

# A UUID counts steps of 100 nanoseconds since 15 October 1582.
_UUID_TICKS_UNTIL_1970 = 12_219_292_800 * 10_000_000

_real_time = SimpleNamespace(**vars(time))
_real_wait = threading.Condition.wait


def _monotonic_us(session: Session) -> int:
    session.count_clock_reading()
    return _UPTIME_US + session.elapsed_us


def _unix_us(session: Session) -> int:
    session.count_clock_reading()
    return session.unix_us


def _sleep(session: Session, seconds: float) -> None:
    if seconds < 0:
        raise ValueError("sleep length must be non-negative")
    # A loop around `sleep(0)` must reach its deadline, too.
    session.request("ADVANCE", microseconds(seconds) or 100)


def _wait(session: Session, condition: threading.Condition, timeout: float | None = None) -> bool:
    """Waits in real time, since only a real thread can notify. A timeout also advances the simulation, so deadlines expire."""
    was_notified = _real_wait(condition, timeout)
    if not was_notified and timeout is not None and timeout > 0:
        _sleep(session, timeout)
    return was_notified


def _now(session: Session, cls: type[datetime], tz: tzinfo | None = None) -> datetime:
    return cls.fromtimestamp(_unix_us(session) / 1e6, tz)


def _utcnow(session: Session, cls: type[datetime]) -> datetime:
    return _now(session, cls, timezone.utc).replace(tzinfo=None)


def _uuid1(session: Session, node: int | None = None, clock_seq: int | None = None) -> uuid.UUID:
    """Uses the simulated time, and random bits for the rest. Older versions of redis-py make the token of a lock with it."""
    ticks = _UUID_TICKS_UNTIL_1970 + _unix_us(session) * 10
    node = session.entropy.getrandbits(48) if node is None else node
    clock_seq = session.entropy.getrandbits(14) if clock_seq is None else clock_seq

    time_fields = ticks & 0xFFFF_FFFF, ticks >> 32 & 0xFFFF, ticks >> 48
    return uuid.UUID(fields=(*time_fields, clock_seq >> 8 & 0x3F, clock_seq & 0xFF, node), version=1)


def _refuse_travel(*_: object) -> NoReturn:
    raise MisuseError("time-machine and `dovetail_clock` cannot move the clock of a simulation: use its method `advance`")


register(time.sleep, _sleep)
register(time.time, lambda session: _unix_us(session) / 1e6)
register(time.time_ns, lambda session: _unix_us(session) * 1000)
register(time.monotonic, lambda session: _monotonic_us(session) / 1e6)
register(time.monotonic_ns, lambda session: _monotonic_us(session) * 1000)
register(time.perf_counter, lambda session: _monotonic_us(session) / 1e6)
register(time.perf_counter_ns, lambda session: _monotonic_us(session) * 1000)
register(uuid.uuid1, _uuid1)
# `uuid.uuid4` and `secrets` draw from it.
register(os.urandom, lambda session, size: session.entropy.randbytes(size))


def install(undo: ExitStack, seed: int) -> None:
    undo.callback(random.setstate, random.getstate())
    random.seed(seed)
    replace_attribute(undo, threading.Condition, "wait", simulated(_real_wait, _wait))

    # `Popen.wait` polls with `time.sleep`. The speed of a real process must not decide how much simulated time passes.
    replace_attribute(undo, subprocess, "time", _real_time)

    # time-machine patches the built-in functions in place. It has no effect on their replacements, and version 2 crashes on them.
    if time_machine := sys.modules.get("time_machine"):
        if time_machine.escape_hatch.is_travelling():
            _refuse_travel()
        replace_attribute(undo, time_machine.travel, "start", _refuse_travel)

    # The collector would close forgotten connections at moments that the seed does not decide.
    if gc.isenabled():
        undo.callback(gc.enable)
        gc.disable()

    if sys.implementation.name == "cpython":
        for name, function in (("now", _now), ("utcnow", _utcnow)):
            original = vars(datetime)[name]
            undo.callback(_set_on_datetime, name, original)
            _set_on_datetime(name, classmethod(simulated(original, function)))


def _set_on_datetime(name: str, method: object) -> None:
    """Sets a method of the built-in class, which refuses `setattr`.

    A subclass in its place would break `pickle` and every comparison of types.
    """
    (namespace,) = gc.get_referents(vars(datetime))
    namespace[name] = method
    ctypes.pythonapi.PyType_Modified(ctypes.py_object(datetime))
