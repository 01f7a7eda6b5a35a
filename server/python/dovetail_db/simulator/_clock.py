"""Makes Python's clocks and random numbers follow the simulation."""

from __future__ import annotations

import gc
import os
import random
import subprocess
import time
import uuid
from collections.abc import Callable
from contextlib import ExitStack
from datetime import UTC, datetime, tzinfo
from types import SimpleNamespace
from typing import Any

from ._patches import register, replace_attribute, replace_method, simulated
from ._session import Session

# Code often uses 0 for "long ago", so the monotonic clock starts well after it.
_UPTIME_US = 100_000 * 1_000_000

# A UUID counts steps of 100 nanoseconds since 15 October 1582.
_UUID_TICKS_UNTIL_1970 = 12_219_292_800 * 10_000_000

_real_time = SimpleNamespace(**vars(time))


def _monotonic_us(session: Session) -> int:
    session.count_clock_reading()
    return _UPTIME_US + session.elapsed_us


def _unix_us(session: Session) -> int:
    session.count_clock_reading()
    return session.unix_us


def _clock_us(session: Session, clock: int) -> int:
    if clock == time.CLOCK_REALTIME:
        return _unix_us(session)
    if clock in (time.CLOCK_PROCESS_CPUTIME_ID, time.CLOCK_THREAD_CPUTIME_ID):
        return int(_real_time.clock_gettime_ns(clock)) // 1000
    return _monotonic_us(session)


def _defaulting_to_now(original: Callable[[float], object]) -> Callable[..., object]:
    return lambda session, seconds=None: original(_unix_us(session) / 1e6 if seconds is None else seconds)


def _local(session: Session, given: tuple[Any, ...]) -> Any:
    return given[0] if given else _real_time.localtime(_unix_us(session) / 1e6)


def _now(session: Session, cls: type[datetime], tz: tzinfo | None = None) -> datetime:
    return cls.fromtimestamp(_unix_us(session) / 1e6, tz)


def _utcnow(session: Session, cls: type[datetime]) -> datetime:
    return _now(session, cls, UTC).replace(tzinfo=None)


def _uuid1(session: Session, node: int | None = None, clock_seq: int | None = None) -> uuid.UUID:
    """Uses the simulated time, and random bits for the rest. Older versions of redis-py make the token of a lock with it."""
    ticks = _UUID_TICKS_UNTIL_1970 + _unix_us(session) * 10
    node = session.entropy.getrandbits(48) if node is None else node
    clock_seq = session.entropy.getrandbits(14) if clock_seq is None else clock_seq

    time_fields = ticks & 0xFFFF_FFFF, ticks >> 32 & 0xFFFF, ticks >> 48
    return uuid.UUID(fields=(*time_fields, clock_seq >> 8 & 0x3F, clock_seq & 0xFF, node), version=1)


register(time.sleep, Session.sleep)
register(time.time, lambda session: _unix_us(session) / 1e6)
register(time.time_ns, lambda session: _unix_us(session) * 1000)
register(time.monotonic, lambda session: _monotonic_us(session) / 1e6)
register(time.monotonic_ns, lambda session: _monotonic_us(session) * 1000)
register(time.perf_counter, lambda session: _monotonic_us(session) / 1e6)
register(time.perf_counter_ns, lambda session: _monotonic_us(session) * 1000)
register(time.clock_gettime, lambda session, clock: _clock_us(session, clock) / 1e6)
register(time.clock_gettime_ns, lambda session, clock: _clock_us(session, clock) * 1000)
register(time.gmtime, _defaulting_to_now(time.gmtime))
register(time.localtime, _defaulting_to_now(time.localtime))
register(time.ctime, _defaulting_to_now(time.ctime))
register(time.asctime, lambda session, *given: _real_time.asctime(_local(session, given)))
register(time.strftime, lambda session, pattern, *given: _real_time.strftime(pattern, _local(session, given)))
register(uuid.uuid1, _uuid1)
# `uuid.uuid4` and `secrets` draw from it.
register(os.urandom, lambda session, size: session.entropy.randbytes(size))


def install(undo: ExitStack, seed: int) -> None:
    undo.callback(random.setstate, random.getstate())
    random.seed(seed)

    # `Popen.wait` polls with `time.sleep`. The speed of a real process must not decide how much simulated time passes.
    replace_attribute(undo, subprocess, "time", _real_time)

    # The collector would close forgotten connections at moments that the seed does not decide.
    if gc.isenabled():
        undo.callback(gc.enable)
        gc.disable()

    for name, function in (("now", _now), ("utcnow", _utcnow)):
        replace_method(undo, datetime, name, classmethod(simulated(vars(datetime)[name], function)))
