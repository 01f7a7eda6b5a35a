"""Keeps a client of redis-py on the machine on which it was created.

A client opens connections long after its creation, through objects that it also creates later: a
`Sentinel` makes pools, and a pool makes connections. Each such object inherits the machine of the
object whose method creates it. The call stack shows which one that is, in any version of redis-py.
"""

from __future__ import annotations

import functools
import importlib
import inspect
import zlib
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from ._patches import replace_attribute
from ._session import DEFAULT_CLIENT, Session, current, scopes

_OWNED_CLASSES = {
    "connection": ("AbstractConnection", "ConnectionPool"),
    "sentinel": ("Sentinel",),
    "cluster": ("NodesManager", "ClusterNode"),
}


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


def machine_of_caller(session: Session, new: object = None) -> str:
    """Returns the machine of the nearest owned object on the stack other than `new`.

    Without such an object, returns the machine of the enclosing `with` block.
    """
    frame = inspect.currentframe()
    while frame := frame and frame.f_back:
        if frame.f_globals.get("__name__", "").startswith("redis."):
            caller = frame.f_locals.get("self")
            if caller is not new and isinstance(caller, _owned_classes()):
                return session.owners.get(id(caller), DEFAULT_CLIENT)

    scope = scopes.get()
    return scope[-1] if scope else DEFAULT_CLIENT


@functools.cache
def _recording_owner(init: Callable[..., None]) -> Callable[..., None]:
    @functools.wraps(init)
    def record(self: object, *args: Any, **kwargs: Any) -> None:
        if session := current():
            session.owners[id(self)] = machine_of_caller(session, new=self)
        init(self, *args, **kwargs)

    return record


def _hash_script(script: Any) -> int:
    return zlib.crc32(script.sha.encode())


def install(undo: ExitStack) -> None:
    for cls in _owned_classes():
        replace_attribute(undo, cls, "__init__", _recording_owner(vars(cls)["__init__"]))

    # A pipeline loads its scripts in the order of a set, which would depend on their addresses.
    for cls in _classes("redis.commands.core", "Script", "AsyncScript"):
        replace_attribute(undo, cls, "__hash__", _hash_script)
