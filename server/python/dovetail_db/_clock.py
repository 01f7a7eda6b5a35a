"""The clock of one or several servers."""

from __future__ import annotations

import os
import threading
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any, Protocol

from ._control import ConnectionLost, ServerError, to_dict
from ._fake_time import Reading, has_moved, read_fake_time
from ._node import Node
from ._resp import Argument
from ._time import Duration, real_seconds, to_seconds

# When a server changes its role, it disconnects all clients, and each of its sentinels may do so again.
_RETRIES = 10

# A linked clock may tick, so it is not exactly where it was put.
_LINK_TOLERANCE = timedelta(seconds=1)

# Held during a change. Another thread would take a half-finished one for a move by the test, and undo it.
_changing = threading.RLock()


class FakeTime(Protocol):
    """What `time_machine.travel(...)` and `freezegun.freeze_time(...)` give to a `with` block."""

    def move_to(self, when: datetime, /) -> Any: ...


class Clock:
    """The time of TTLs, `TIME` and stream IDs, in whole milliseconds. It follows freezegun and time-machine by itself.

    When a change returns, the keys that were due have expired. Failure detection and replication keep real time. So do the
    timeouts of blocking commands, except that `advance` shortens them.
    """

    def __init__(self) -> None:
        self._servers: list[Node] = []
        # The servers that have missed a change, because they were paused or dead.
        self._behind: set[Node] = set()
        self._after_last_change: Reading | None = None
        # What freezegun or time-machine showed when this clock last followed or moved it.
        self._followed: Reading | None = None
        self._linked: FakeTime | None = None
        # What `advance` has rounded away, in milliseconds.
        self._remainder = 0.0

    def now(self) -> datetime:
        """Returns the server's time, in UTC."""
        self._follow()
        return _to_datetime(self._read().unix_ms)

    def freeze(self, when: datetime | None = None) -> None:
        """Stops the clock, at `when` or where it is. A `datetime` without a time zone is local time."""
        with _changing:
            self._follow()
            if when is None and len(self._servers) == 1:
                self._change("FREEZE")
            else:
                self._change("FREEZE", _to_unix_ms(self.now() if when is None else when))

    def advance(self, duration: Duration) -> None:
        """Moves the clock forward by a `timedelta` or a number of seconds. A frozen clock stays frozen.

        Blocked commands wait that much less. Fractions of a millisecond add up over several calls.
        """
        with _changing:
            exact = to_seconds(duration) * 1000 + self._remainder
            millis = round(exact)
            self._remainder = exact - millis

            self._follow()
            self._change("ADVANCE", millis, retry_with=("SET", self._read().unix_ms + millis))

    def set(self, when: datetime) -> None:
        """Moves the clock to `when`. A frozen clock stays frozen. Going back does not bring back expired keys."""
        self._follow()
        self._change("SET", _to_unix_ms(when))

    def resume(self) -> None:
        """Lets the clock run on from where it is."""
        if self._linked is not None:
            raise ServerError("a linked clock cannot run, because the application's clock would stay behind")
        self._follow()
        self._change("RESUME")

    def link(self, fake_time: FakeTime) -> None:
        """From now on, each change of this clock moves the application's clock too.

            with time_machine.travel("2030-01-01", tick=False) as traveller:  # or freezegun.freeze_time(...)
                server.clock.link(traveller)
                server.clock.advance(60)

        The link lasts until `Server.reset`.
        """
        self._linked = fake_time
        self._followed = None
        self._follow()

    def _follow(self) -> None:
        """Takes over the time of freezegun or time-machine if the test has moved it, or returns to the real time after it.

        This happens only when somebody uses the server. A key from one frozen block of the past would otherwise expire
        before the next block begins.
        """
        with _changing:
            fake = read_fake_time()
            if not has_moved(self._followed, fake):
                return

            self._after_last_change = fake
            self._behind.update(self._servers)
            for server in self._servers:
                if server.is_running:
                    # A server that is just ending gets the time when it restarts.
                    with suppress(ConnectionLost):
                        self._catch_up(server)
            self._followed = fake

    def _change(self, *args: Argument, retry_with: tuple[Argument, ...] = ()) -> None:
        with _changing:
            running = self._running()
            for server in running:
                _send(server, *args, retry_with=retry_with)
            self._behind.update(server for server in self._servers if server not in running)

            self._after_last_change = self._read()
            if self._linked is not None:
                self._move_linked(self._linked, _to_datetime(self._after_last_change.unix_ms))

    def _move_linked(self, linked: FakeTime, when: datetime) -> None:
        # The `move_to` of time-machine would also change the time zone of the process.
        if hasattr(linked, "shift"):
            linked.shift(when - datetime.now(UTC))
        else:
            linked.move_to(when)

        self._followed = read_fake_time()
        if abs(datetime.now(UTC) - when) > _LINK_TOLERANCE:
            raise ServerError(
                "the application's clock has not followed: the `with` block of the linked time has ended, "
                "or freezegun has a `tz_offset`, which a link does not support"
            )

    def _read(self) -> Reading:
        reply = to_dict(_send(self._running()[0], "GET"))
        return Reading(reply["unix-ms"], bool(reply["frozen"]), real_seconds())

    def _running(self) -> list[Node]:
        running = [server for server in self._servers if server.is_running]
        if not running:
            raise ServerError("the clock needs a server that is neither paused nor dead")
        return running

    def _add(self, server: Node) -> None:
        self._servers.append(server)
        self._catch_up(server)

    def _catch_up(self, server: Node) -> None:
        """Gives this clock's time to a server that has just started or resumed, or has missed a change."""
        unix_ms = self._expected_unix_ms()
        if unix_ms is None:
            # This also opens the control connection before the test can change a password.
            _send(server, "RESET")
        else:
            _send(server, "FREEZE", unix_ms)
            if self._after_last_change and not self._after_last_change.is_frozen:
                _send(server, "RESUME")
        self._behind.discard(server)

    def _expected_unix_ms(self) -> int | None:
        """The time that the servers should show now, or `None` for the real time."""
        last = self._after_last_change
        return None if last is None else last.unix_ms_at(real_seconds())

    def _forget(self) -> None:
        self._behind.clear()
        self._after_last_change = None
        self._followed = None
        self._linked = None
        self._remainder = 0.0


def _send(server: Node, *args: Argument, retry_with: tuple[Argument, ...] = ()) -> Any:
    """Sends a subcommand of `TEST.CLOCK`. One that must not run twice needs a substitute in `retry_with`."""
    for _ in range(_RETRIES):
        try:
            return server._call("TEST.CLOCK", *args)
        except ConnectionLost:
            args = retry_with or args
    return server._call("TEST.CLOCK", *args)


def _to_datetime(unix_ms: int) -> datetime:
    return datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=unix_ms)


def _to_unix_ms(when: datetime) -> int:
    if not isinstance(when, datetime):
        raise TypeError(f"expected a datetime, but got {when!r}")
    return (when.astimezone(UTC) - _to_datetime(0)) // timedelta(milliseconds=1)


def _unlock_after_fork() -> None:
    global _changing
    _changing = threading.RLock()


os.register_at_fork(after_in_child=_unlock_after_fork)
