"""Faults that hit requests."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TypedDict, Unpack

from ._node import Node
from ._resp import Argument
from ._time import Duration, to_millis


class Filters(TypedDict, total=False):
    command: str | bytes
    key: str | bytes
    skip: int
    times: int | None


class Faults:
    """Makes the next request fail, or those that these keyword arguments choose:

    - `command`: only this command, such as `"GET"` or `"CONFIG|GET"`. Without it, only commands that work on data are hit.
    - `key`: only commands with a key that matches this glob-style pattern.
    - `skip`: how many matching requests pass first.
    - `times`: how many requests are hit. The default is 1, and `None` means all of them until `clear`.
    """

    def __init__(self, server: Node) -> None:
        self._server = server

    def error(self, message: str = "ERR injected fault", **filters: Unpack[Filters]) -> None:
        """The request does not run, and gets this error. `ERR` is put in front unless the first word is in capitals."""
        self._inject(["ERROR", message], filters)

    def delay(self, duration: Duration, **filters: Unpack[Filters]) -> None:
        """The request runs after a `timedelta` or a number of seconds, in real time. Other clients do not wait."""
        self._inject(["DELAY", to_millis(duration)], filters)

    def disconnect(self, **filters: Unpack[Filters]) -> None:
        """The request does not run, and the server closes the connection.

        With `times=None` and no other filter, this begins an `outage`, which lasts until `clear`.
        """
        if filters == {"times": None}:
            self._set_outage(True)
        else:
            self._inject(["DISCONNECT"], filters)

    @contextmanager
    def outage(self) -> Iterator[None]:
        """Inside the `with` block, every request fails with a closed connection, also `PING`. The data stays."""
        self._set_outage(True)
        try:
            yield
        finally:
            self._set_outage(False)

    def lose_reply(self, **filters: Unpack[Filters]) -> None:
        """The request runs, and the server closes the connection instead of replying."""
        self._inject(["LOSE-REPLY"], filters)

    def clear(self) -> None:
        """Removes all faults, and ends an outage and the delays that have begun."""
        self._server._call("TEST.FAULT", "CLEAR")

    def _set_outage(self, is_on: bool) -> None:
        self._server._call("TEST.FAULT", "OUTAGE", "ON" if is_on else "OFF")

    def _inject(self, args: list[Argument], filters: Filters) -> None:
        for name, value in filters.items():
            if name not in Filters.__annotations__:
                raise TypeError(f"unexpected keyword argument {name!r}: the filters are command, key, skip and times")
            if value is not None:
                args += [name, value if isinstance(value, bytes) else str(value)]
            elif name == "times":
                args.append("ALWAYS")
        self._server._call("TEST.FAULT", *args)
