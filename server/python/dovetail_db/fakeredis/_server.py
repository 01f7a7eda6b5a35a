"""`FakeServer`, and the processes behind it."""

from __future__ import annotations

import functools
import gc
import weakref
from collections.abc import Iterable, Mapping
from typing import Any

from .._fake_time import call_before_requests
from .._node import Node, import_redis
from .._process import Surroundings
from .._server import Server, follow_fake_time
from .._unpatched import os, threading

_LUA_MODULES = {"bit", "cjson", "cmsgpack", "struct"}

# How many more processes are started before the garbage collector looks for unused ones.
_STARTS_PER_COLLECTION = 8


@functools.cache
def prepare() -> Surroundings:
    """Does once what depends on files, the environment and `sys.modules`, which a test may fake later."""
    import_redis("redis")
    call_before_requests(follow_fake_time)
    return Surroundings.read()


class _HiddenServer(Server):
    """A server whose start neither depends on the running test nor shows in it."""

    def _surroundings(self) -> Surroundings:
        return prepare()

    def _variables(self) -> dict[str, str]:
        # Only a restart has keys to load, and so a reason to call a mock of `time.time`.
        return super()._variables() if self._kept else Node._variables(self)


class _Processes:
    """Reuses the processes of the fake servers that are gone, because a reset is much faster than a start."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.unused: list[Server] = []
        self._starts_left = _STARTS_PER_COLLECTION

    def take(self) -> Server:
        # Clients are part of reference cycles, so only a collection frees their server.
        if not self.unused and self._starts_left == 0:
            gc.collect()
            if not self.unused:
                self._starts_left = _STARTS_PER_COLLECTION

        if self.unused:
            server = self.unused.pop()
            server.reset()
            # An event loop that no longer runs cannot close the sockets of its clients.
            server._call("CLIENT", "KILL", "TYPE", "pubsub")
            return server

        self._starts_left -= 1
        return _HiddenServer()


_processes = _Processes()

# The servers of the clients that have an address, but no `server` argument. They live until Python exits.
_by_address: dict[tuple[str, ...], FakeServer] = {}

# The servers of the clients with neither, by a host name that was made up for them.
_anonymous: weakref.WeakValueDictionary[str, FakeServer] = weakref.WeakValueDictionary()


class FakeServer:
    """The data that several clients share."""

    dovetail: Server
    """The real server, with its `url`, `clock` and `faults`. It is yours as long as this object lives."""

    def __init__(self, version: Any = 8, server_type: str = "redis", config: Mapping[Any, Any] | None = None) -> None:
        check_kind(version, server_type)
        # `mock.patch.object` restores an attribute only if it finds it here.
        vars(self)["connected"] = True

        # A start at the first request would fall into the part of a test that measures time.
        with _processes.lock:
            self.dovetail = _processes.take()
        weakref.finalize(self, _processes.unused.append, self.dovetail)
        for name, value in (config or {}).items():
            self.dovetail._call("CONFIG", "SET", name, value)

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(f"Dovetail's stand-in for FakeServer has no {name!r}: use a client, or the attribute `dovetail`")

    def __deepcopy__(self, _memo: object) -> FakeServer:
        # Frameworks copy their settings. A copy would give the process away when the original is gone.
        return self

    @property
    def connected(self) -> bool:
        """While this is `False`, every request raises `ConnectionError`. The data stays."""
        return bool(vars(self)["connected"])

    @connected.setter
    def connected(self, is_connected: bool) -> None:
        self.dovetail.faults._set_outage(not is_connected)
        vars(self)["connected"] = is_connected

    def _catch_up(self) -> None:
        """Waits until the server has handled what was sent to it before, and has sent its earlier messages."""
        # This also follows a fake time, which may make keys expire and so cause notifications.
        self.dovetail.clock.now()

    def _checks_login(self, username: str | None) -> bool:
        """Whether the test has set up this user, or a password for the default user."""
        if username:
            return username.encode() in self.dovetail._call("ACL", "USERS")
        return bool(self.dovetail._call("CONFIG", "GET", "requirepass")[1])

    def _checks_any_login(self) -> bool:
        return self._checks_login(None) or len(self.dovetail._call("ACL", "USERS")) > 1


def check_kind(version: Any = 8, server_type: str = "redis", lua_modules: Iterable[str] | None = None) -> None:
    """Refuses the arguments that ask fakeredis for another server than the one that Dovetail is."""
    major = version[0] if isinstance(version, (tuple, list)) else str(version).split(".")[0]
    if str(major) != "8" or server_type != "redis":
        raise NotImplementedError(f"Dovetail behaves like Redis 8, not like {server_type} {major}: remove that argument")
    if missing := set(lua_modules or ()) - _LUA_MODULES:
        raise NotImplementedError(f"Dovetail has the Lua modules of Redis, and so lacks {', '.join(sorted(missing))}")


def take_kind(options: dict[str, Any]) -> None:
    """Removes those arguments from `options`, and checks them."""
    check_kind(**{name: options.pop(name) for name in ("version", "server_type", "lua_modules") if name in options})


def anonymous_server() -> dict[str, Any]:
    """Returns the arguments for a new server. Code that copies the `host` of its client reaches it too."""
    host, server = os.urandom(16).hex(), FakeServer()
    _anonymous[host] = server
    return {"host": host, "server": server}


def server_at(options: Mapping[str, Any]) -> FakeServer:
    """Returns the server in the arguments of a connection, or else the one for their address."""
    if isinstance(server := options.get("server"), FakeServer):
        return server
    if server is not None:
        raise TypeError(f"server must be a FakeServer of Dovetail's stand-in, but is {server!r}")

    if server := _anonymous.get(str(options.get("host"))):
        return server

    address = tuple(str(options.get(name)) for name in ("host", "port", "path"))
    with _processes.lock:
        if address not in _by_address:
            _by_address[address] = FakeServer()
        return _by_address[address]


def redirect(options: dict[str, Any]) -> FakeServer:
    """Finds the server for the arguments of a connection, and changes them so that they lead there."""
    take_kind(options)
    fake = server_at(options)
    # The newest connection to an address decides, so that the outage of one test does not reach the next.
    has_server = options.pop("server", None) is not None
    connected = options.pop("connected", fake.connected if has_server else True)
    if fake.connected != connected:
        fake.connected = connected

    options.pop("path", None)
    options.update(host=fake.dovetail.host, port=fake.dovetail.port)
    # The default of redis-py 8 would end a blocking command after five seconds.
    options.setdefault("socket_timeout", None)

    # The settings of an application often ask for TLS and a login, which fakeredis ignores.
    for name in [name for name in options if name.startswith("ssl")]:
        del options[name]
    if (options.get("username") or options.get("password")) and not fake._checks_login(options.get("username")):
        options.update(username=None, password=None)
    if options.get("credential_provider") and not fake._checks_any_login():
        del options["credential_provider"]
    return fake


def is_subscription(command: Any) -> bool:
    """Whether `command` is SUBSCRIBE, UNSUBSCRIBE or one of their variants, whose reply redis-py does not wait for."""
    name = command.decode(errors="replace") if isinstance(command, bytes) else str(command)
    return name.upper().endswith("SUBSCRIBE")


def _leave_processes_to_parent() -> None:
    global _processes
    _processes = _Processes()


os.register_at_fork(after_in_child=_leave_processes_to_parent)
