"""Durations, and waiting that works while a test fakes the module `time`."""

from __future__ import annotations

import math
import select
from collections.abc import Iterator
from datetime import timedelta

from ._unpatched import time

Duration = timedelta | float

# Seconds after which this package gives up on a server. Only a failure takes that long, even on a busy machine.
TIMEOUT = 60.0

_POLL_INTERVAL = 0.02


def to_seconds(duration: Duration) -> float:
    """Converts a `timedelta`, and checks a number of seconds."""
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not isinstance(seconds, (int, float)):
        raise TypeError(f"expected a timedelta or a number of seconds, but got {duration!r}")
    if not 0 <= seconds < math.inf:
        raise ValueError(f"a duration must be finite and not negative, but is {duration!r}")
    return seconds


def to_millis(duration: Duration) -> int:
    """Converts a `timedelta` or a number of seconds to the nearest millisecond."""
    return round(to_seconds(duration) * 1000)


def real_seconds() -> float:
    """Reads the monotonic clock. freezegun replaces `time.monotonic`, but not this function."""
    return time.clock_gettime(time.CLOCK_MONOTONIC)


def attempts(timeout: float) -> Iterator[None]:
    """Yields at once, and then after short pauses until `timeout` seconds have passed."""
    deadline = real_seconds() + timeout
    yield
    while real_seconds() < deadline:
        # Tests often replace `time.sleep`.
        select.select([], [], [], _POLL_INTERVAL)
        yield
