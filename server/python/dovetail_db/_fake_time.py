"""Reads the time that a test fakes, and tells when a client is about to send a request."""

from __future__ import annotations

import functools
import importlib
import sys
import time
from collections.abc import Callable
from datetime import timedelta
from types import BuiltinFunctionType
from typing import Any, NamedTuple

from ._time import real_seconds

# Two readings of a ticking clock differ by this much more or less than the real time between them, in milliseconds.
_JITTER_MS = 2

# A reading of a ticking clock that takes more seconds than this is repeated, up to this many times.
_READING_SECONDS_MAX = 0.0005
_READING_RETRIES = 10


class Reading(NamedTuple):
    """What a clock has shown at the real time `taken_at`."""

    unix_ms: int
    is_frozen: bool
    taken_at: float

    def unix_ms_at(self, real: float) -> int:
        return self.unix_ms if self.is_frozen else self.unix_ms + round((real - self.taken_at) * 1000)


def read_fake_time() -> Reading | None:
    """Returns the time of freezegun, time-machine or another replacement of `time.time`, or `None` if none is active.

    It avoids calling `time.time()` where it can, because that moves a clock with `auto_tick_seconds`.
    """
    for _ in range(_READING_RETRIES):
        began, reading = real_seconds(), _read_once()
        # If another thread or process runs in the middle of a reading, it looks as if the test had moved the time.
        if reading is None or reading.is_frozen or reading.taken_at - began < _READING_SECONDS_MAX:
            break
    return reading


def _read_once() -> Reading | None:
    # Reading `return_value` would create one, which a mock with `wraps` then returns instead of the time.
    mocked = getattr(time.time, "_mock_return_value", None)
    if isinstance(mocked, (int, float)) and getattr(time.time, "side_effect", None) is None:
        return Reading(round(mocked * 1_000_000) // 1000, True, real_seconds())

    # Any other replacement can only be called, as fakeredis does.
    if _is_other_replacement(time.time) and isinstance(seconds := time.time(), (int, float)):
        return Reading(round(seconds * 1_000_000) // 1000, True, real_seconds())

    if factories := getattr(sys.modules.get("freezegun.api"), "freeze_factories", None):
        factory = factories[-1]
        is_ticking = type(factory).__name__ == "TickingDateTimeFactory"
        in_utc = factory() if is_ticking else factory.time_to_freeze
        return Reading((in_utc - type(in_utc)(1970, 1, 1)) // timedelta(milliseconds=1), not is_ticking, real_seconds())

    # The second name is that of time-machine 2.
    module = sys.modules.get("time_machine")
    if travellers := getattr(module, "traveller_stack", None) or getattr(module, "coordinates_stack", None):
        traveller = travellers[-1]
        # A ticking traveller stands still until its first reading. Without this one, no TTL would pass.
        unix_ns = traveller.time_ns()
        # A timestamp that was a float can lie just below its millisecond.
        return Reading((unix_ns + 500) // 1_000_000, not traveller._tick, real_seconds())
    return None


def _is_other_replacement(function: object) -> bool:
    """Whether `function` is none of the built-in `time.time`, that of freezegun and that of the simulator."""
    of_freezegun = getattr(sys.modules.get("freezegun.api"), "fake_time", None)
    is_of_simulator = type(function) is functools.partial and hasattr(function, "__wrapped__")
    # A mock with `autospec` would pass `isinstance`.
    is_original = type(function) is BuiltinFunctionType and function.__name__ == "time"
    return not (is_original or function is of_freezegun or is_of_simulator)


def has_moved(before: Reading | None, after: Reading | None) -> bool:
    """Whether a test has started, stopped or moved the fake time between two readings."""
    if before is None or after is None:
        return before is not after
    tolerance = 0 if after.is_frozen else _JITTER_MS
    return before.is_frozen != after.is_frozen or abs(before.unix_ms_at(after.taken_at) - after.unix_ms) > tolerance


@functools.cache
def call_before_requests(hook: Callable[[Any], None]) -> None:
    """Makes all connections of redis-py and valkey-py call `hook` with themselves before they send something."""
    for name in ("redis.connection", "redis.asyncio.connection", "valkey.connection", "valkey.asyncio.connection"):
        try:
            connection = importlib.import_module(name).Connection
        except ImportError:
            continue
        owner = next(base for base in connection.__mro__ if "send_packed_command" in vars(base))
        wrap = _wrap_async if "asyncio" in name else _wrap
        owner.send_packed_command = wrap(owner.send_packed_command, hook)


def _wrap(send: Callable[..., Any], hook: Callable[[Any], None]) -> Callable[..., Any]:
    @functools.wraps(send)
    def send_after_hook(connection: Any, *args: Any, **options: Any) -> Any:
        hook(connection)
        return send(connection, *args, **options)

    return send_after_hook


def _wrap_async(send: Callable[..., Any], hook: Callable[[Any], None]) -> Callable[..., Any]:
    @functools.wraps(send)
    async def send_after_hook(connection: Any, *args: Any, **options: Any) -> Any:
        hook(connection)
        return await send(connection, *args, **options)

    return send_after_hook
