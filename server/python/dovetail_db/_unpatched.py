"""Copies of modules of the standard library, taken before any test has patched them.

Servers start and get their commands in the middle of a test, whose mocks must neither break nor record that. `from os import pipe`
would not be enough, because pyfakefs and freezegun also replace such names in every module.

A copy does not protect what a function looks up when it runs. So use built-in functions, and avoid `subprocess` and `tempfile`.
"""

from __future__ import annotations

import io
import json
import os
import selectors
import socket
import threading
import time
from types import SimpleNamespace
from typing import TYPE_CHECKING

__all__ = ["connect", "io", "json", "os", "selectors", "socket", "threading", "time"]

if not TYPE_CHECKING:
    io, json, os, selectors, socket, threading, time = (
        SimpleNamespace(**vars(module)) for module in (io, json, os, selectors, socket, threading, time)
    )

_connect = socket.socket.connect


def connect(ip: str, port: int, timeout: float | None) -> socket.socket:
    """Opens a TCP connection, also in a test that forbids sockets or fakes DNS."""
    connection = socket.socket(socket.AF_INET6 if ":" in ip else socket.AF_INET)
    try:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.settimeout(timeout)
        _connect(connection, (ip, port))
    except BaseException:
        connection.close()
        raise
    return connection
