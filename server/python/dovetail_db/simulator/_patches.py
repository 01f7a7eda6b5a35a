"""Replaces attributes and functions, and puts them back.

Every replacement calls the original unless its thread runs a simulation. So other threads are not
affected, and a reference that outlives the simulation does no harm.
"""

from __future__ import annotations

import ctypes
import functools
import gc
import sys
from collections.abc import Callable
from contextlib import ExitStack
from types import ModuleType
from typing import Any

from ._session import current

# These packages time the tests, or wait for real processes and sockets.
_KEEP_ORIGINALS = frozenset({"_pytest", "pytest_timeout", "xdist", "execnet", "subprocess", "socketserver", "posix"})

_PACKAGE = __name__.rpartition(".")[0]

# Pairs of an original and its replacement, by the `id` of either.
_pairs: dict[int, tuple[object, object]] = {}

# The names of the originals, such as "sleep".
_names: set[str] = set()

# For each module: its number of globals when it was searched, and the names that were found.
_searched: dict[str, tuple[ModuleType, int, list[str]]] = {}


def simulated(original: Callable[..., Any], function: Callable[..., Any]) -> Callable[..., Any]:
    """Returns a function that calls `function(session, ...)` in a simulation, else `original`."""

    @functools.wraps(original)
    def dispatch(*args: Any, **kwargs: Any) -> Any:
        session = current()
        return function(session, *args, **kwargs) if session else original(*args, **kwargs)

    return dispatch


def register(original: Callable[..., Any], function: Callable[..., Any]) -> None:
    """Has `replace_functions` replace `original`, under any name in any module."""
    # Like a built-in function, a partial object is not bound when it is an attribute of a class.
    replacement = functools.partial(simulated(original, function))
    functools.update_wrapper(replacement, original)
    _pairs[id(original)] = _pairs[id(replacement)] = (original, replacement)
    _names.add(original.__name__)


def replace_functions(undo: ExitStack) -> None:
    """Replaces the registered functions, also where a module has `from time import sleep`."""
    undo.callback(_rebind, is_simulated=False)
    _rebind(is_simulated=True)


def replace_attribute(undo: ExitStack, owner: object, name: str, value: object) -> None:
    if name in vars(owner):
        undo.callback(setattr, owner, name, vars(owner)[name])
    else:
        undo.callback(delattr, owner, name)
    setattr(owner, name, value)


def replace_method(undo: ExitStack, cls: type, name: str, method: object) -> None:
    """Replaces a method of a built-in class, which refuses `setattr`. This works only on CPython.

    A subclass in its place would miss the existing objects, and break `pickle` and every comparison of types.
    """
    if sys.implementation.name == "cpython":
        undo.callback(_set_method, cls, name, vars(cls)[name])
        _set_method(cls, name, method)


def _set_method(cls: type, name: str, method: object) -> None:
    (namespace,) = gc.get_referents(vars(cls))
    namespace[name] = method
    ctypes.pythonapi.PyType_Modified(ctypes.py_object(cls))


def _rebind(*, is_simulated: bool) -> None:
    for module_name, module in sys.modules.copy().items():
        if not issubclass(type(module), ModuleType):
            continue
        # `vars` would make a lazy module load itself.
        namespace = object.__getattribute__(module, "__dict__")

        searched = _searched.get(module_name)
        if searched is None or searched[0] is not module or searched[1] != len(namespace):
            names = _search(module_name, namespace)
            searched = _searched[module_name] = (module, len(namespace), names)

        for name in searched[2]:
            if pair := _pairs.get(id(namespace.get(name))):
                namespace[name] = pair[1] if is_simulated else pair[0]


def _search(module_name: str, namespace: dict[str, object]) -> list[str]:
    if module_name.partition(".")[0] in _KEEP_ORIGINALS or module_name.startswith(_PACKAGE):
        return []

    # A mock may hide a function during this search, and be gone in the next simulation.
    return [name for name, value in namespace.copy().items() if id(value) in _pairs or (name in _names and callable(value))]
