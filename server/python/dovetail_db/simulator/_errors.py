"""The errors of a simulation. Faults of the network are the usual subclasses of `OSError`."""

import asyncio
import errno


class SimulationError(Exception):
    """The base class. It is not an `OSError`, so a client library does not retry after it."""


class MisuseError(SimulationError):
    """A call makes no sense, such as a restart of a server that is running."""


class ConfigError(SimulationError):
    """A server or a sentinel refuses its directives or its files."""


class NotReadyError(SimulationError):
    """A new group or cluster did not become ready."""


class NotSimulatedError(BaseException):
    """The code has done something that the simulator cannot simulate.

    It is not an `Exception`, so that a library does not swallow it. Even if it is caught, the simulation ends with a `MisuseError`.
    """


class StuckError(BaseException):
    """A wait without a timeout has lasted for ten simulated minutes.

    It is not an `Exception`, because a library that carried on would do what it never does on a real network.
    """


class Killed(asyncio.CancelledError):
    """Unwinds the code of a client that was killed. The `with` block of that client catches it."""


class ReplyError(SimulationError):
    """A server has answered `Simulation.call` with an error."""


class CrashError(SimulationError):
    """The program `dovetail-simulator` has ended. The next simulation starts a new one."""


_BY_KIND: dict[str, type[BaseException]] = {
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
    "UNREACHABLE": errno.ETIMEDOUT,
    "WOULDBLOCK": errno.EWOULDBLOCK,
}


def from_reply(text: str) -> BaseException:
    """Returns the exception for an error of the simulator's protocol."""
    kind, _, message = text.partition(" ")
    if kind == "TIMEDOUT":
        # The timeout of a real socket has no errno either.
        return TimeoutError(message)
    if kind in _ERRNO_BY_KIND:
        return OSError(_ERRNO_BY_KIND[kind], message)
    return _BY_KIND.get(kind, SimulationError)(message)
