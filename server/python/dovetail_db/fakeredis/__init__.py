"""A stand-in for the package fakeredis, on real servers. Put this at the top of `conftest.py`:

import dovetail_db.fakeredis

dovetail_db.fakeredis.install()
"""

from __future__ import annotations

import sys
from typing import NoReturn

from . import aioredis
from ._client import FakeConnection, FakeRedis, FakeStrictRedis
from ._server import FakeServer, prepare
from .aioredis import FakeConnection as FakeAsyncConnection
from .aioredis import FakeRedis as FakeAsyncRedis

# The version of fakeredis that this module imitates. Tests read it to decide what they can expect.
__version__ = "2.42.1"

FakeRedisConnection = FakeConnection
FakeAsyncRedisConnection = FakeAsyncConnection

__all__ = [
    "FakeAsyncConnection",
    "FakeAsyncRedis",
    "FakeAsyncRedisConnection",
    "FakeConnection",
    "FakeRedis",
    "FakeRedisConnection",
    "FakeServer",
    "FakeStrictRedis",
    "aioredis",
    "install",
]


def install() -> None:
    """Makes `import fakeredis` import this module.

    Raises `RuntimeError` if the real one has been imported already, and `FileNotFoundError` if `dovetail-server` is missing.
    """
    prepare()
    this = sys.modules[__name__]
    if sys.modules.setdefault("fakeredis", this) is not this:
        raise RuntimeError("fakeredis has been imported already: call install() earlier, at the top of the first conftest.py")
    sys.modules["fakeredis.aioredis"] = aioredis


def __getattr__(name: str) -> NoReturn:
    raise AttributeError(f"Dovetail's stand-in for fakeredis has no {name}. For a server with a URL, use dovetail_db.Server")
