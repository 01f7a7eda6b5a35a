"""The class `Simulation`."""

from __future__ import annotations

import inspect
import math
import os
import threading
from collections.abc import Callable, Iterable
from contextlib import ExitStack, suppress
from datetime import UTC, datetime, timedelta
from typing import Any

from .._resp import Argument
from .._time import Duration
from . import _clock, _event_loop, _owners, _patches, _pollers, _refusals, _sockets
from ._errors import CrashError, MisuseError
from ._session import DEFAULT_CLIENT, ClientProcess, Session, State, microseconds, scopes, timeout_argument
from ._topology import Client, Cluster, Group, Mode, Node, name_of, parse_node

_VERBOSE = "DOVETAIL_VERBOSE"

# The replaced functions are global, so a process runs one simulation at a time.
_only_one = threading.Lock()


class Simulation:
    """Servers and clients on a simulated network, disk and clock. Use it in a `with` block.

    Inside the block, sockets to its machines, the clocks, `time.sleep`, `asyncio.run`, `random` and
    `uuid.uuid4` belong to the simulation. The same `seed`, from 0 to 2**64 - 1, gives the same run.
    The wall clock starts at `start`, or on 1 January 2025.

    Durations are seconds or a `timedelta`, up to 24 hours. Directives are lines of a
    configuration file, such as "appendonly yes". A call that makes no sense raises `MisuseError`.

    What is not simulated, such as a thread, raises `NotSimulatedError`. The block then ends with a `MisuseError`.
    """

    def __init__(self, seed: int = 0, *, start: datetime | None = None) -> None:
        if not isinstance(seed, int) or not 0 <= seed < 2**64:
            raise MisuseError(f"{seed!r} is not a seed: use an integer from 0 to 2**64 - 1")
        if start is not None and not isinstance(start, datetime):
            raise MisuseError(f"{start!r} is not a start date: use a datetime")

        self.seed = seed
        self._start_us = None if start is None else round(start.timestamp() * 1e6)
        self._started: Session | None = None
        self._undo = ExitStack()
        self._final_timeline: str | None = None

    def __enter__(self) -> Simulation:
        if self._started:
            raise MisuseError("a simulation runs only once")
        if not _only_one.acquire(blocking=False):
            raise MisuseError("another simulation is running in this process")

        with ExitStack() as undo:
            undo.callback(_release, _only_one)
            undo.callback(scopes.reset, scopes.set(()))
            _event_loop.install(undo)
            _owners.install(undo)
            _sockets.install(undo)
            _pollers.install(undo)
            _refusals.install(undo)
            _clock.install(undo, self.seed)
            _patches.replace_functions(undo)

            Session.running = self._started = Session(self.seed, self._start_us)
            self._undo = undo.pop_all()
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        session = self._session
        if Session.running is not session:
            # This is a forked process, which has left the simulation already.
            return

        with self._undo:
            self._undo.callback(setattr, Session, "running", None)
            self._final_timeline = self._timeline_for_report()
            with suppress(CrashError):
                session.request("DROP")

        # After a refusal, neither a success nor a failure of the test means anything.
        if session.refusal and not isinstance(error, KeyboardInterrupt):
            raise MisuseError(f"the simulation has no result: {session.refusal}") from session.refusal

        # The errors of `pytest.fail` and `pytest.raises` are not instances of `Exception`.
        if error is not None:
            error.__dict__.setdefault("__notes__", []).append(self.report())

    # Topology

    def add_server(self, *directives: str) -> Node:
        """Starts a server. Raises `ConfigError` if it refuses a directive."""
        return parse_node(Node, self._session, self._session.request("SERVER", *directives))

    def add_group(
        self,
        mode: Mode = "async",
        *,
        servers: int = 3,
        sentinels: int = 0,
        directives: Iterable[str] = (),
    ) -> Group:
        """Starts a primary with replicas, and returns when they are ready.

        Only an "async" group can have sentinels. A "quorum" group elects its own primary.
        Directives that start with "sentinel" go to the sentinels.
        """
        found = self._session.request("GROUP", mode, servers, sentinels, *_lines(directives))
        return Group(self._session, found, servers_answer_as_sentinels=mode == "quorum")

    def add_cluster(
        self,
        mode: Mode = "async",
        *,
        shards: int = 3,
        replicas: int | None = None,
        directives: Iterable[str] = (),
    ) -> Cluster:
        """Starts a cluster, and returns when it is ready.

        By default, each shard has one replica under "async", and two under "quorum".
        """
        if replicas is None:
            replicas = 2 if mode == "quorum" else 1
        found = self._session.request("CLUSTER", mode, shards, replicas, *_lines(directives))
        return Cluster(self._session, found)

    def add_client(self, name: str) -> Client:
        """Adds a machine for your code. The name "test" is that of `default_client`."""
        if name == DEFAULT_CLIENT:
            return self.default_client
        return parse_node(Client, self._session, self._session.add_client(name))

    @property
    def default_client(self) -> Client:
        """The machine of code that runs outside of any `with client:` block."""
        return parse_node(Client, self._session, self._session.default_client())

    def call(self, client: Client, server: Node, *command: Argument, timeout: Duration | None = 5) -> Any:
        """Sends one command on a new connection, without a client library and without retries.

        Returns `bytes`, `int`, `list` or `None`. Raises `ReplyError`, `TimeoutError` or a `ConnectionError`.
        """
        session, limit = self._session, timeout_argument(timeout)
        name, _ = self._names([client, server])
        connection = session.request("CONNECT", name, f"{server.host}:{server.port}", limit)
        try:
            return session.request("CALL", connection, limit, *command)
        finally:
            session.close_later(connection)

    # Faults

    def kill(self, node: Node) -> None:
        """Ends the process. Its connections close, and new ones are refused.

        The `with` blocks and the asyncio tasks of a client end, and nothing that they send reaches a server.
        """
        self._crash("KILL", node)

    def cut_power(self, node: Node) -> None:
        """Silences the machine. It can lose what it has not synced to disk."""
        self._crash("CUT-POWER", node)

    def restart(self, node: Node) -> None:
        """Starts the process again from the files on its disk."""
        self._act("RESTART", node)
        self._session.unpowered.discard(node.host)
        if isinstance(node, Client):
            self._session.processes[node.name] = ClientProcess(node.name)

    def pause(self, node: Node) -> None:
        """Stops the process until `resume`. Its machine still accepts connections.

        The asyncio tasks of a client wait. Its blocking code must not use a socket or sleep until then.
        """
        process = self._client_process(node)
        self._act("PAUSE", node)
        if process:
            process.state = State.PAUSED

    def resume(self, node: Node) -> None:
        """Lets a paused process continue."""
        process = self._client_process(node)
        self._act("RESUME", node)
        if process:
            process.end_pause(State.RUNNING)

    def is_alive(self, node: Node) -> bool:
        """Returns whether the process exists, even if it is paused."""
        return bool(self._act("ALIVE", node))

    def partition(self, one_side: Iterable[Node], other_side: Iterable[Node]) -> None:
        """Holds back the packets between the two sides until `heal`."""
        first = self._names(one_side)
        self._session.request("PARTITION", len(first), *first, *self._names(other_side))

    def isolate(self, *nodes: Node) -> None:
        """Cuts these machines off from all others, but not from each other."""
        self._act("ISOLATE", *nodes)

    def heal(self) -> None:
        """Ends all partitions. The packets that were held back arrive."""
        self._act("HEAL")

    def set_latency(self, one: Node, other: Node, least: Duration, most: Duration | None = None) -> None:
        """Lets packets between two machines take from `least` to `most`, or exactly `least`."""
        bounds = microseconds(least), microseconds(least if most is None else most)
        self._session.request("LATENCY", *self._names([one, other]), *bounds)

    def reset_connections(self, one: Node, other: Node) -> None:
        """Breaks all connections between two machines."""
        self._act("RESET-CONNECTIONS", one, other)

    def lose_next_reply(self, client: Client, command: str | None = None) -> None:
        """Breaks the connection after the server has run the client's next `command`.

        Use the name on the wire: `incr` of redis-py sends "INCRBY". Without a name, the next
        command can be part of a library's handshake.
        """
        names = [] if command is None else [command]
        self._session.request("LOSE-NEXT-REPLY", *self._names([client]), *names)

    def skew_clock(self, node: Node, offset: Duration) -> None:
        """Puts the wall clock of a server ahead, or behind if `offset` is negative."""
        seconds = offset.total_seconds() if isinstance(offset, timedelta) else offset
        if not isinstance(seconds, (int, float)) or not math.isfinite(seconds):
            raise MisuseError(f"{offset!r} is not an offset: use seconds or a timedelta")
        self._session.request("SKEW-CLOCK", *self._names([node]), round(seconds * 1000))

    # Time

    @property
    def elapsed(self) -> float:
        """The simulated seconds since the start."""
        return self._session.elapsed_us / 1e6

    @property
    def now(self) -> datetime:
        """The wall clock, in UTC."""
        return datetime.fromtimestamp(self._session.unix_us / 1e6, UTC)

    def advance(self, duration: Duration) -> None:
        """Lets time pass. Inside a coroutine, use `asyncio.sleep`, so that other tasks run."""
        self._session.request("ADVANCE", microseconds(duration))

    def run_until(self, check: Callable[[], object], timeout: Duration = 60) -> None:
        """Calls `check` every 10 simulated milliseconds until it holds, or raises `TimeoutError`."""
        session, limit = self._session, microseconds(timeout)
        deadline = session.elapsed_us + limit
        while not _holds(check):
            if session.elapsed_us >= deadline:
                raise TimeoutError(f"the condition did not hold within {limit / 1e6:g} seconds")
            session.request("ADVANCE", min(10_000, deadline - session.elapsed_us))

    # Timeline

    def note(self, text: str) -> None:
        """Adds a line to the timeline."""
        self._session.request("NOTE", text)

    def timeline(self, *, verbose: bool = False) -> str:
        """Returns the faults, commands and replies so far. `verbose` adds the servers' logs.

        After the `with` block, only the timeline of `report` is left.
        """
        if self._final_timeline is not None and not verbose:
            return self._final_timeline
        text: bytes = self._session.request("VERBOSE-TIMELINE" if verbose else "TIMELINE")
        return text.decode(errors="replace")

    def report(self) -> str:
        """Returns the seed and the timeline, with the servers' logs if DOVETAIL_VERBOSE is set."""
        timeline = self._final_timeline
        if timeline is None:
            timeline = self._timeline_for_report()
        return f"the simulation with seed {self.seed} has failed\n\n{timeline}"

    def _timeline_for_report(self) -> str:
        try:
            return self.timeline(verbose=_VERBOSE in os.environ)
        except CrashError:
            return "The timeline was lost with the process of the simulator.\n"

    @property
    def _session(self) -> Session:
        if self._started is None:
            raise MisuseError("the simulation has not started: use `with Simulation(seed) as sim:`")
        return self._started

    def _names(self, nodes: Iterable[Node]) -> list[str]:
        if isinstance(nodes, Node):
            raise MisuseError(f"expected a list of machines, but got only {nodes.name!r}")
        return [name_of(self._session, node) for node in nodes]

    def _client_process(self, node: Node) -> ClientProcess | None:
        name = name_of(self._session, node)
        if name == DEFAULT_CLIENT:
            raise MisuseError("the default client runs the test itself, so it cannot stop: use `add_client`")
        return self._session.processes.get(name)

    def _crash(self, verb: str, node: Node) -> None:
        process = self._client_process(node)
        self._act(verb, node)
        if verb == "CUT-POWER":
            self._session.unpowered.add(node.host)
        if process:
            _event_loop.kill(process)
            if process is self._session.process_in_scope():
                self._session.check_running(process)

    def _act(self, verb: str, *nodes: Node) -> Any:
        return self._session.request(verb, *self._names(nodes))


def _holds(check: Callable[[], object]) -> bool:
    result = check()
    # A coroutine would count as true.
    if inspect.isawaitable(result):
        raise MisuseError("`run_until` cannot await its check: write a loop with `asyncio.sleep`")
    return bool(result)


def _lines(directives: Iterable[str]) -> Iterable[str]:
    return [directives] if isinstance(directives, str) else directives


def _release(lock: threading.Lock) -> None:
    if lock.locked():
        lock.release()


# A forked process can run simulations of its own.
os.register_at_fork(after_in_child=lambda: _release(_only_one))
