"""The state of the running simulation, which the API and the replaced functions share."""

from __future__ import annotations

import math
import os
import random
import threading
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import timedelta
from enum import Enum, auto
from typing import Any, NoReturn

from .._resp import Argument, ErrorReply
from .._time import Duration
from . import _process
from ._errors import CrashError, Killed, MisuseError, NotSimulatedError, from_reply

DEFAULT_CLIENT = "test"

# Code that reads the clock this often without a request is waiting for it in a busy loop.
_BUSY_READINGS = 10_000


class State(Enum):
    RUNNING = auto()
    PAUSED = auto()
    KILLED = auto()


@dataclass(eq=False)
class ClientProcess:
    """The process on a client's machine. A restart creates another one, so the objects of the old one stay dead."""

    name: str
    state: State = State.RUNNING
    # Each of these gives a callback back to its event loop, when the pause ends.
    postponed: list[Callable[[], None]] = field(default_factory=list)

    def end_pause(self, state: State) -> None:
        self.state = state
        postponed, self.postponed = self.postponed, []
        for schedule in postponed:
            schedule()


# The processes of the enclosing `with client:` blocks. Each asyncio task has its own.
scopes: ContextVar[tuple[ClientProcess, ...]] = ContextVar("dovetail_scopes", default=())


class Session:
    """One simulation in the child process. It belongs to the thread that has created it."""

    running: Session | None = None

    def __init__(self, seed: int, start_us: int | None) -> None:
        self.seed = seed
        self.thread = threading.get_ident()
        self.entropy = random.Random(f"urandom {seed}")
        # The process of each pool, connection and so on of redis-py, by `id`.
        self.owners: dict[int, ClientProcess] = {}
        # The latest process of each client.
        self.processes = {DEFAULT_CLIENT: ClientProcess(DEFAULT_CLIENT)}
        self.redis_clients = 0
        # The connection of each simulated socket, by file descriptor.
        self.connections: dict[int, int] = {}
        # The IP address of each client.
        self.hosts: dict[str, str] = {}
        # The IP addresses of the machines without power.
        self.unpowered: set[str] = set()
        # Code can catch a refusal, so the simulation raises the first one again at its end.
        self.refusal: NotSimulatedError | None = None

        self._process = _process.shared()
        self._closed: list[int] = []
        self._default_client: Any = None
        self._clock_readings = 0

        start = () if start_us is None else (start_us,)
        self.elapsed_us = self.unix_us = 0
        self._number = self._exchange("CREATE", seed, *start)

    def request(self, verb: str, *arguments: Argument) -> Any:
        """Sends a request about this simulation, and returns its result or raises its error."""
        if Session.running is not self:
            raise MisuseError("the simulation has ended, or belongs to the parent process")
        self.check_thread()
        self._clock_readings = 0

        if self._closed:
            closed, self._closed = sorted(self._closed), []
            for connection in closed:
                self._exchange("CLOSE", self._number, connection)
        return self._exchange(verb, self._number, *arguments)

    def count_clock_reading(self) -> None:
        """Lets time pass in a busy loop, by a microsecond for each reading."""
        self._clock_readings += 1
        if self._clock_readings == _BUSY_READINGS:
            self.request("ADVANCE", _BUSY_READINGS)

    def sleep(self, seconds: float) -> None:
        if seconds < 0:
            raise ValueError("sleep length must be non-negative")
        self.check_running(self.process_in_scope())
        # A loop around `sleep(0)` must reach its deadline, too.
        self.request("ADVANCE", microseconds(seconds) or 100)

    def refuse(self, what: str, advice: str) -> NoReturn:
        error = NotSimulatedError(f"{what} is not simulated. {advice}")
        self.refusal = self.refusal or error
        raise error

    def check_thread(self) -> None:
        if threading.get_ident() != self.thread:
            name = threading.current_thread().name
            self.refuse(f"the thread {name!r}", "A simulation belongs to one thread. Run concurrent clients as asyncio tasks.")

    def process_in_scope(self) -> ClientProcess:
        scope = scopes.get()
        return scope[-1] if scope else self.processes[DEFAULT_CLIENT]

    def check_running(self, process: ClientProcess) -> None:
        """Stops the code of a client that could not run now."""
        if process.state is State.KILLED:
            raise Killed(f"the client {process.name!r} has been killed")
        if process.state is State.PAUSED:
            self.refuse(f"running the code of the paused client {process.name!r}", "Call `resume` first.")

    def close_later(self, connection: int) -> None:
        """Closes a connection before the next request, and so at the same simulated time.

        A finalizer can call this at any moment. And redis-py closes its connections in the order
        of a set, which differs between runs, so `request` sorts them.
        """
        self._closed.append(connection)

    def add_client(self, name: str) -> Any:
        description = self.request("CLIENT", name)
        self.processes.setdefault(name, ClientProcess(name))
        self.hosts[name] = description[1].decode()
        return description

    def default_client(self) -> Any:
        """Returns the description of the machine for code outside of any `with client:`."""
        if self._default_client is None:
            self._default_client = self.add_client(DEFAULT_CLIENT)
        return self._default_client

    def _exchange(self, *words: Argument) -> Any:
        try:
            elapsed_us, unix_us, result = self._process.exchange(*words)
        except CrashError as error:
            raise CrashError(f"in the simulation with seed {self.seed}, {error}") from None

        if unix_us:
            self.elapsed_us, self.unix_us = elapsed_us, unix_us
        if isinstance(result, ErrorReply):
            raise from_reply(result.message)
        return result


def current() -> Session | None:
    """Returns the running simulation if it belongs to this thread."""
    session = Session.running
    return session if session and session.thread == threading.get_ident() else None


def microseconds(duration: Duration) -> int:
    """Converts a duration. Only zero becomes zero, so that every wait lets time pass."""
    count = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not isinstance(count, (int, float)) or not 0 <= count < math.inf:
        raise MisuseError(f"{duration!r} is not a duration: use seconds from 0 up, or a timedelta")
    return max(round(count * 1e6), 1) if count else 0


def timeout_argument(timeout: Duration | None) -> Argument:
    return "none" if timeout is None else microseconds(timeout)


def _leave_after_fork() -> None:
    Session.running = None


os.register_at_fork(after_in_child=_leave_after_fork)
