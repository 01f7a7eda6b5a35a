"""The errors of a simulation. Faults of the network are the usual subclasses of `OSError`."""

import errno
import socket
import sys

if sys.version_info >= (3, 10):
    _Timeout = TimeoutError
else:

    class _Timeout(socket.timeout, TimeoutError):
        """Before Python 3.10, these are different classes."""


class SimulationError(Exception):
    """The base class. It is not an `OSError`, so a client library does not retry after it."""


class MisuseError(SimulationError):
    """A call makes no sense, such as a restart of a server that is running."""


class ConfigError(SimulationError):
    """A server or a sentinel refuses its directives or its files."""


class NotReadyError(SimulationError):
    """A new group or cluster did not become ready."""


class StuckError(SimulationError):
    """A wait without a timeout has lasted for ten simulated minutes."""


class ReplyError(SimulationError):
    """A server has answered `Simulation.call` with an error."""


class CrashError(SimulationError):
    """The program `dovetail-simulator` has ended. The next simulation starts a new one."""


_BY_KIND = {
    "MISUSE": MisuseError,
    "CONFIG": ConfigError,
    "NOTREADY": NotReadyError,
    "STUCK": StuckError,
    "REPLY": ReplyError,
}

# `OSError` picks its subclass by the number.
_ERRNO_BY_KIND = {
    "REFUSED": errno.ECONNREFUSED,
    "CLOSED": errno.ECONNRESET,
    "WOULDBLOCK": errno.EWOULDBLOCK,
}


def from_reply(text: str) -> Exception:
    """Returns the exception for an error of the simulator's protocol."""
    kind, _, message = text.partition(" ")
    if kind == "TIMEDOUT":
        # The timeout of a real socket has no errno either.
        return _Timeout(message)
    if kind in _ERRNO_BY_KIND:
        return OSError(_ERRNO_BY_KIND[kind], message)
    return _BY_KIND.get(kind, SimulationError)(message)
