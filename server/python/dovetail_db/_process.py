"""The child process of a test server, and the folder that outlives it after a crash."""

from __future__ import annotations

import fcntl
import json
import os
import selectors
import signal
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from ._control import ServerError
from ._programs import find_program
from ._time import TIMEOUT


class Process:
    """One run of `dovetail-server --test-server`. It ends by itself when this Python process does."""

    def __init__(self, args: Sequence[str], variables: Mapping[str, str]) -> None:
        command = [str(find_program("dovetail-server")), *args, "--test-server"]
        self._parent = os.getpid()

        # A pipe that nobody reads would fill up and block the server. This file has no name, so it cannot be left behind.
        self._log = tempfile.TemporaryFile()
        self._child = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._log, env={**os.environ, **variables}
        )
        try:
            ready = self._read_ready_line()
        except BaseException:
            self.close()
            raise

        self.pid = self._child.pid
        self.host: str = ready["host"]
        self.port: int = ready["port"]
        self.url: str = ready["url"]
        self.cluster_port: int | None = ready["cluster_port"]
        self.dir = Path(ready["dir"])

    def is_alive(self) -> bool:
        if os.getpid() == self._parent:
            return self._child.poll() is None

        # Only the parent can wait for the process, so a forked child relies on what it has inherited.
        return self._child.returncode is None

    def log(self) -> str:
        file = self._log.fileno()
        return os.pread(file, os.fstat(file).st_size, 0).decode(errors="replace")

    def signal(self, number: signal.Signals) -> None:
        if self.is_alive():
            os.kill(self._child.pid, number)

    def kill(self) -> None:
        """Kills the server and any child that writes a snapshot, and waits for the server's end."""
        if self.is_alive():
            # The group does not exist yet early in the start. macOS refuses to signal a group that has just exited.
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(self._child.pid, signal.SIGKILL)
            self._child.kill()
            self._child.wait()

    def close(self) -> None:
        self.kill()
        for file in (self._child.stdin, self._child.stdout, self._log):
            if file is not None:
                file.close()

    def _read_ready_line(self) -> Any:
        output = self._child.stdout
        assert output is not None
        with selectors.DefaultSelector() as selector:
            selector.register(output, selectors.EVENT_READ)
            if not selector.select(TIMEOUT):
                raise ServerError(f"dovetail-server has not started within {TIMEOUT:.0f} seconds:\n{self.log()}")

        line = output.readline()
        if not line:
            status = self._child.wait()
            raise ServerError(f"dovetail-server has exited with status {status}:\n{self.log()}")
        return json.loads(line)


class KeptFolder:
    """The private folder of a killed server, which a restart needs.

    A shell removes the folder when its input ends, so that happens even if this process is killed. Until then it holds the
    lock that keeps other test servers from removing the folder as abandoned.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        lock = os.open(path, os.O_RDONLY)
        try:
            with suppress(OSError):
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)

            # A restarted server may still write a file while the first attempt runs.
            script = 'read -r line; rm -rf "$0" || { sleep 1; rm -rf "$0"; }'
            self._shell = subprocess.Popen(
                ["/bin/sh", "-c", script, path],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                env={"PATH": os.defpath + os.pathsep + os.environ.get("PATH", "")},
                pass_fds=[lock],
                start_new_session=True,
            )
        finally:
            os.close(lock)

    def remove(self) -> None:
        self._shell.communicate(b"\n")
