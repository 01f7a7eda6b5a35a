"""The Redis protocol, as far as this package needs it to control its programs without a client library."""

from __future__ import annotations

from dataclasses import dataclass
from typing import IO, Any

Argument = bytes | str | int | float


@dataclass(frozen=True)
class ErrorReply:
    """An error reply. It is a value, so that one inside an array does not interrupt the reading."""

    message: str


def encode(*args: Argument) -> bytes:
    """Encodes a request. Text becomes UTF-8."""
    words = [arg if isinstance(arg, bytes) else str(arg).encode() for arg in args]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


def read(stream: IO[bytes]) -> Any:
    """Reads one RESP2 reply from a buffered stream: `bytes`, `int`, `None`, an `ErrorReply`, or a list of these.

    Raises `EOFError` if the stream ends first, and `ValueError` if it contains something else.
    """
    line = stream.readline()
    if not line.endswith(b"\r\n"):
        raise EOFError("the stream has ended before the reply")
    kind, text = line[:1], line[1:-2]

    if kind == b"+":
        return text
    if kind == b"-":
        return ErrorReply(text.decode(errors="replace"))
    if kind == b":":
        return int(text)
    if kind not in (b"$", b"*"):
        raise ValueError(f"not a RESP2 reply: {line!r}")

    length = int(text)
    if length < 0:
        return None
    if kind == b"*":
        return [read(stream) for _ in range(length)]

    data = stream.read(length + 2)
    if len(data) < length + 2:
        raise EOFError("the stream has ended inside a string")
    return data[:length]
