"""The child process that runs all simulations. See docs/reference/simulator-protocol.md."""

from __future__ import annotations

import atexit
import io
import os
import subprocess
import tempfile
from typing import Any

from .. import _resp
from .._programs import find_program
from ._errors import CrashError, SimulationError

_PROTOCOL_VERSION = 1


class Process:
    """A running `dovetail-simulator`."""

    def __init__(self) -> None:
        program = find_program("dovetail-simulator")
        self._stderr = tempfile.TemporaryFile()
        self._child = subprocess.Popen(
            [program],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._stderr,
            # Ctrl-C in a debugger must not end it. It exits when its input ends.
            start_new_session=True,
        )
        assert isinstance(self._child.stdin, io.FileIO)
        assert isinstance(self._child.stdout, io.FileIO)
        self._requests = self._child.stdin
        self._pipe = self._child.stdout
        self._replies = io.BufferedReader(self._pipe)
        self.pid = self._child.pid

        _, _, (protocol, version) = self.exchange("HELLO")
        if protocol != _PROTOCOL_VERSION:
            self.stop()
            raise SimulationError(f"{program} {version.decode()} does not match this package")

    def exchange(self, *words: _resp.Argument) -> Any:
        """Sends a request. Returns both clocks and the result, which can be an `ErrorReply`."""
        if self._requests.closed:
            raise CrashError("dovetail-simulator has ended during an earlier call")

        request = memoryview(_resp.encode(*words))
        try:
            while request:
                request = request[self._requests.write(request) :]
            return _resp.read(self._replies)
        except BrokenPipeError, EOFError:
            status = self._child.wait()
            self._stderr.seek(0)
            output = self._stderr.read().decode(errors="replace")
            self.stop()
            message = f"dovetail-simulator has ended with status {status}\n{output}"
            raise CrashError(message.strip()) from None
        except BaseException:
            # After an interrupt, the late reply would pass for that of the next request.
            self.stop()
            raise

    def is_running(self) -> bool:
        return self._child.poll() is None

    def stop(self) -> None:
        self._child.kill()
        self._child.wait()
        self.close_files()

    def close_files(self) -> None:
        self._requests.close()
        self._pipe.close()
        self._stderr.close()


# A forked process keeps the entry of its parent, so that it never waits for or ends that child.
_by_owner: dict[int, Process] = {}


def shared() -> Process:
    """Returns the child of this process, and starts it if necessary."""
    process = _by_owner.get(os.getpid())
    if process is None or not process.is_running():
        _stop()
        process = _by_owner[os.getpid()] = Process()
    return process


def _stop() -> None:
    if process := _by_owner.pop(os.getpid(), None):
        process.stop()


def _close_inherited_files() -> None:
    for process in _by_owner.values():
        process.close_files()


atexit.register(_stop)
os.register_at_fork(after_in_child=_close_inherited_files)
