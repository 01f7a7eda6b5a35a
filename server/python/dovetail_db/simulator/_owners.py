"""Keeps a client of redis-py on the machine on which it was created.

A client opens connections long after its creation, through objects that it also creates later: a
`Sentinel` makes pools, and a pool makes connections. Each such object inherits the machine of the
object whose method creates it. The call stack shows which one that is, in any version of redis-py.
"""

from __future__ import annotations

import functools
import importlib
import inspect
import os
import sysconfig
import zlib
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from ._patches import replace_attribute
from ._session import DEFAULT_CLIENT, ClientProcess, Session, current, scopes

_OWNED_CLASSES = {
    "connection": ("AbstractConnection", "ConnectionPool"),
    "sentinel": ("Sentinel",),
    "cluster": ("NodesManager", "ClusterNode"),
}

# These only pass on the request for a connection. The code that calls them decides whose it is.
_GO_BETWEENS = frozenset({"redis", "socket", "asyncio", "dovetail_db"})


@functools.cache
def _classes(module: str, *names: str) -> tuple[type, ...]:
    """Returns the classes of redis-py with these names, or none if it is not installed."""
    try:
        found = importlib.import_module(module)
    except ImportError:
        return ()
    return tuple(getattr(found, name) for name in names if hasattr(found, name))


@functools.cache
def _owned_classes() -> tuple[type, ...]:
    return tuple(
        cls
        for package in ("redis", "redis.asyncio")
        for module, names in _OWNED_CLASSES.items()
        for cls in _classes(f"{package}.{module}", *names)
    )


@functools.cache
def _library_folders() -> tuple[str, ...]:
    """Returns the folders of installed packages."""
    folders = [sysconfig.get_path("purelib"), sysconfig.get_path("platlib")]
    folders += [os.path.dirname(os.path.dirname(inspect.getfile(cls))) for cls in _classes("redis", "Redis")]
    return tuple(folder + os.sep for folder in folders)


def process_of_caller(session: Session, new: object = None) -> ClientProcess:
    """Returns the process of the nearest owned object on the stack other than `new`.

    Without such an object, returns the process of the enclosing `with` block.
    """
    creator = None
    frame = inspect.currentframe()
    while frame := frame and frame.f_back:
        package = frame.f_globals.get("__name__", "").partition(".")[0]
        if package == "redis":
            caller = frame.f_locals.get("self")
            if caller is not new and isinstance(caller, _owned_classes()):
                return session.owners.get(id(caller), session.processes[DEFAULT_CLIENT])
        elif creator is None and package not in _GO_BETWEENS:
            creator = frame

    # A library may connect long after the block in which it was set up. A fault of that machine would then miss it.
    is_ambiguous = not scopes.get() and len(session.processes) > 1
    if is_ambiguous and creator and creator.f_code.co_filename.startswith(_library_folders()):
        session.refuse(
            f"a client of {creator.f_globals.get('__name__')} whose machine is unknown",
            "Use the library inside the `with` block of a client, or in `with sim.default_client:`.",
        )
    return session.process_in_scope()


@functools.cache
def _recording_owner(init: Callable[..., None]) -> Callable[..., None]:
    @functools.wraps(init)
    def record(self: object, *args: Any, **kwargs: Any) -> None:
        if session := current():
            session.owners[id(self)] = process_of_caller(session, new=self)
        init(self, *args, **kwargs)

    return record


@functools.cache
def _numbering(init: Callable[..., None]) -> Callable[..., None]:
    @functools.wraps(init)
    def number(self: object, *args: Any, **kwargs: Any) -> None:
        if session := current():
            session.redis_clients += 1
            vars(self)["_dovetail_number"] = session.redis_clients
        init(self, *args, **kwargs)

    return number


def _hash_client(client: object) -> int:
    return vars(client).get("_dovetail_number") or object.__hash__(client)


def _hash_script(script: Any) -> int:
    return zlib.crc32(script.sha.encode())


def install(undo: ExitStack) -> None:
    for cls in _owned_classes():
        replace_attribute(undo, cls, "__init__", _recording_owner(vars(cls)["__init__"]))

    # Redlock libraries keep their clients in a set, whose order would depend on their addresses.
    for package in ("redis", "redis.asyncio"):
        for cls in _classes(package, "Redis", "RedisCluster"):
            replace_attribute(undo, cls, "__init__", _numbering(vars(cls)["__init__"]))
            replace_attribute(undo, cls, "__hash__", _hash_client)

    # The class keeps these scripts, and with them the client of its first lock. So that client would stay connected in the first
    # simulation of a process, but not in later ones.
    for cls in _classes("redis.lock", "Lock") + _classes("redis.asyncio.lock", "Lock"):
        for name in ("lua_release", "lua_extend", "lua_reacquire"):
            replace_attribute(undo, cls, name, None)

    # A pipeline loads its scripts in the order of a set, which would depend on their addresses.
    for cls in _classes("redis.commands.core", "Script", "AsyncScript"):
        replace_attribute(undo, cls, "__hash__", _hash_script)
