"""What servers and sentinels have in common: an address, clients, and a process to kill, pause and restart."""

from __future__ import annotations

import atexit
import functools
import importlib
import shutil
import signal
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self
from urllib.parse import quote

from ._control import Control, ServerError
from ._process import KeptFolder, Process, Surroundings
from ._resp import Argument
from ._unpatched import os

if TYPE_CHECKING:
    import redis
    import redis.asyncio

Directive = str | int | bool | Path | Sequence[str | int]

# Other users can read a command line, so passwords go through the environment. A test server takes no URL from there.
_SECRET_VARIABLES = {
    name: "DOVETAIL_" + name.upper().replace("-", "_")
    for name in (
        "requirepass",
        "masterauth",
        "tls-key-file-pass",
        "tls-client-key-file-pass",
    )
}

# The nodes that have not been stopped. A node runs on even if the test keeps nothing but its URL.
_nodes: set[Node] = set()


class Node:
    """A running server or sentinel. It stops at the end of a `with` block, or when Python exits."""

    def __init__(self, directives: Mapping[str, Directive], *, has_config_file: bool = False) -> None:
        self._directives = {name.replace("_", "-"): value for name, value in directives.items()}
        self._password = str(self._directives.get("requirepass", "")) or None
        self._has_config_file = has_config_file
        self._owner = os.getpid()
        self._kept: KeptFolder | None = None
        self._start({})
        _nodes.add(self)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._process.url}>"

    @property
    def host(self) -> str:
        return self._process.host

    @property
    def port(self) -> int:
        return self._process.port

    @property
    def url(self) -> str:
        """The address as `redis://127.0.0.1:40123`, with the password of `requirepass` if there is one."""
        login = f":{quote(self._password, safe='')}@" if self._password else ""
        return self._process.url.replace("//", f"//{login}")

    @property
    def pid(self) -> int:
        return self._process.pid

    @property
    def is_running(self) -> bool:
        """Whether the process is alive and not paused."""
        return not self._is_paused and self._process.is_alive()

    def log(self) -> str:
        """Returns what the process has logged since its last start. Pass `loglevel="notice"` for more than warnings."""
        return self._process.log()

    def client(self, **options: Any) -> redis.Redis:
        """Returns a new redis-py client. The options are those of `redis.Redis`, such as `decode_responses=True`."""
        client: redis.Redis = self._new_client("redis", options)
        return client

    def async_client(self, **options: Any) -> redis.asyncio.Redis:
        """Returns a new redis-py client for asyncio."""
        client: redis.asyncio.Redis = self._new_client("redis.asyncio", options)
        return client

    def kill(self) -> None:
        """Crashes the process with SIGKILL. Its files stay for `restart`."""
        self._require_owner()
        self._process.kill()
        self._control.close()
        if self._kept is None and self._has_private_folder():
            self._kept = KeptFolder(Path(self._process.dir))

    def restart(self) -> None:
        """Kills the process if it is alive, and starts it on the same port with the same files.

        Data survives only if it was saved, as with `appendonly=True`. After `SHUTDOWN`, a temporary folder is gone.
        """
        self.kill()
        place: dict[str, Directive] = {"port": self.port}
        if self._process.cluster_port is not None:
            place["cluster-port"] = self._process.cluster_port
        if self._kept is not None:
            place["dir"] = self._kept.path

        self._replace_process(place)

    def pause(self) -> None:
        """Suspends the process with SIGSTOP. Its connections stay open, but get no replies until `resume`."""
        self._require_owner()
        if not self._process.is_alive():
            raise ServerError(f"{self!r} has exited, so it cannot be paused")
        self._process.signal(signal.SIGSTOP)
        self._is_paused = True

    def resume(self) -> None:
        """Continues a paused process."""
        self._require_owner()
        self._process.signal(signal.SIGCONT)
        self._is_paused = False

    def stop(self) -> None:
        """Ends the process and removes its temporary folder. It does nothing the second time, or in a forked child."""
        if os.getpid() == self._owner and self in _nodes:
            self._discard()
            self._process.close()
            _nodes.remove(self)

    def _call(self, *args: Argument) -> Any:
        if not self.is_running:
            raise ServerError(f"{self!r} {'is paused' if self._process.is_alive() else 'has exited'}")
        return self._control.call(*args)

    def _info(self, *command: str) -> dict[str, str]:
        """Returns the fields of a command such as `INFO replication`."""
        lines = self._call(*command).decode().splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    def _start(self, place: Mapping[str, Directive]) -> None:
        args = []
        if self._has_config_file:
            # The server copies the empty file into its folder. There, CONFIG REWRITE records the node's role for a restart.
            args.append(str(self._kept.path / "test-server.conf") if self._kept else os.devnull)

        variables = self._variables()
        for name, value in {**self._directives, **place}.items():
            words = _words(name, value)
            if name in _SECRET_VARIABLES and len(words) == 1 and words[0]:
                variables[_SECRET_VARIABLES[name]] = words[0]
            else:
                args += [f"--{name}", *words]

        self._process = Process(self._surroundings(), args, variables)
        self._control = Control(self.host, self.port, self._password)
        self._is_paused = False

    def _surroundings(self) -> Surroundings:
        return Surroundings.read()

    def _variables(self) -> dict[str, str]:
        """The environment variables of a new process. The empty values keep the user's own away from a test server."""
        return dict.fromkeys(_SECRET_VARIABLES.values(), "")

    def _replace_process(self, place: Mapping[str, Directive]) -> None:
        previous = self._process
        self._start(place)
        previous.close()

    def _discard(self) -> None:
        """Kills the process and removes its temporary folder."""
        self._process.kill()
        self._control.close()
        if self._kept is not None:
            self._kept.remove()
            self._kept = None
        elif self._has_private_folder():
            shutil.rmtree(self._process.dir, ignore_errors=True)

    def _has_private_folder(self) -> bool:
        return "dir" not in map(str.lower, self._directives) and Path(self._process.dir).is_dir()

    def _new_client(self, module: str, options: dict[str, Any]) -> Any:
        return import_redis(module).Redis.from_url(self._url_for(options), **with_driver_info(for_pool(options)))

    def _url_for(self, options: Mapping[str, Any]) -> str:
        # In redis-py, a password in the URL would override the one in the options.
        return self._process.url if "password" in options else self.url

    def _require_owner(self) -> None:
        if os.getpid() != self._owner:
            raise ServerError(f"only the process that has started {self!r} can do this")
        if self not in _nodes:
            raise ServerError(f"{self!r} has been stopped")


def nodes_on(port: object) -> list[Node]:
    """Returns the nodes with this port, which a client may hold as a number or as text."""
    return [node for node in list(_nodes) if port in (node.port, str(node.port))]


def for_pool(options: Mapping[str, Any]) -> dict[str, Any]:
    """Leaves out the options with which `redis.Redis` chooses a kind of connection, and which a pool does not know."""
    choices = ("ssl", "unix_socket_path", "connection_pool")
    for name in choices:
        if options.get(name):
            raise ValueError(f"this client uses plain TCP, so it cannot have {name}={options[name]!r}")
    return {name: value for name, value in options.items() if name not in choices and not name.startswith("ssl_")}


def with_driver_info(options: dict[str, Any]) -> dict[str, Any]:
    """Tells redis-py its own version. It would read that from disk for each connection, which takes longer than connecting."""
    library = import_redis("redis")
    if hasattr(library, "DriverInfo") and options.keys().isdisjoint({"driver_info", "lib_name", "lib_version"}):
        return {**options, "driver_info": library.DriverInfo(lib_version=library.__version__)}
    return options


@functools.cache
def import_redis(module: str) -> Any:
    """Imports a module of redis-py, which is an optional dependency."""
    try:
        return importlib.import_module(module)
    except ModuleNotFoundError as error:
        raise ModuleNotFoundError("client() needs redis-py: run `pip install redis`, or give the URL to another client") from error


def _words(name: str, value: Directive) -> list[str]:
    if isinstance(value, bool):
        return ["yes" if value else "no"]
    if isinstance(value, (str, int, float, os.PathLike)):
        return [str(value)]
    if isinstance(value, (list, tuple)):
        return [word for item in value for word in _words(name, item)]
    raise TypeError(f"the directive {name} takes text, a number, a bool, a path or a list of them, but got {value!r}")


def _stop_all() -> None:
    for node in list(_nodes):
        node.stop()


def _after_fork() -> None:
    for node in _nodes:
        node._control.after_fork()


atexit.register(_stop_all)
os.register_at_fork(after_in_child=_after_fork)
