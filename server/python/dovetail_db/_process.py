"""The child process of a test server, and the folder that outlives it after a crash."""

from __future__ import annotations

import fcntl
import signal
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from ._control import ServerError
from ._programs import find_program
from ._time import TIMEOUT
from ._unpatched import io, json, os, selectors


class Surroundings(NamedTuple):
    """What the start of a server takes from the file system and the environment."""

    program: str
    environment: Mapping[str, str]
    temporary_folder: str

    @classmethod
    def read(cls) -> Surroundings:
        return cls(str(find_program("dovetail-server")), dict(os.environ), tempfile.gettempdir())


class Process:
    """One run of `dovetail-server --test-server`. It ends by itself when this Python process does."""

    def __init__(self, surroundings: Surroundings, args: Sequence[str], variables: Mapping[str, str]) -> None:
        self._parent = os.getpid()
        self._has_exited = False
        self._status: int | None = None

        its_input, self._input = _pipe()
        self._output, its_output = _pipe()
        # A pipe that nobody reads would fill up and block the server.
        self._log = _file_without_name(surroundings.temporary_folder)
        with its_input, its_output:
            streams = enumerate([its_input, its_output, self._log])
            redirections = [(os.POSIX_SPAWN_DUP2, file.fileno(), number) for number, file in streams]
            closings = [(os.POSIX_SPAWN_CLOSE, number) for number in _inheritable_descriptors()]
            self.pid = os.posix_spawn(
                surroundings.program,
                [surroundings.program, *args, "--test-server"],
                {**surroundings.environment, **variables},
                file_actions=[*redirections, *closings],
            )

        try:
            ready = self._read_ready_line()
        except BaseException:
            self.close()
            raise

        self.host: str = ready["host"]
        self.port: int = ready["port"]
        self.url: str = ready["url"]
        self.cluster_port: int | None = ready["cluster_port"]
        self.dir: str = ready["dir"]

    def is_alive(self) -> bool:
        # Only the parent can wait for the process, so a forked child relies on what it has inherited.
        if not self._has_exited and os.getpid() == self._parent:
            self._wait(os.WNOHANG)
        return not self._has_exited

    def log(self) -> str:
        file = self._log.fileno()
        return os.pread(file, os.fstat(file).st_size, 0).decode(errors="replace")

    def signal(self, number: signal.Signals) -> None:
        if self.is_alive():
            os.kill(self.pid, number)

    def kill(self) -> None:
        """Kills the server and any child that writes a snapshot, and waits for the server's end."""
        if self.is_alive():
            for kill in (os.killpg, os.kill):
                # The group does not exist yet early in the start. macOS refuses to signal a group that has just exited.
                with suppress(ProcessLookupError, PermissionError):
                    kill(self.pid, signal.SIGKILL)
            self._wait()

    def close(self) -> None:
        self.kill()
        for file in (self._input, self._output, self._log):
            file.close()

    def _wait(self, options: int = 0) -> None:
        # Another thread, or the application's handler of SIGCHLD, may have taken the status.
        with suppress(ChildProcessError):
            pid, status = os.waitpid(self.pid, options)
            if pid == 0:
                return
            self._status = os.waitstatus_to_exitcode(status)
        self._has_exited = True

    def _read_ready_line(self) -> Any:
        with selectors.DefaultSelector() as selector:
            selector.register(self._output, selectors.EVENT_READ)
            if not selector.select(TIMEOUT):
                raise ServerError(f"dovetail-server has not started within {TIMEOUT:.0f} seconds:\n{self.log()}")

        line = self._output.readline()
        if not line:
            self._wait()
            raise ServerError(f"dovetail-server has exited with status {self._status}:\n{self.log()}")
        return json.loads(line)


def _inheritable_descriptors() -> list[int]:
    """Returns what a server would inherit beyond its standard streams. It must not keep a test's pipe open."""
    numbers = []
    for number in map(int, os.listdir("/dev/fd")):
        # The descriptor of the listing itself is closed by now.
        with suppress(OSError):
            if number > 2 and os.get_inheritable(number):
                numbers.append(number)
    return numbers


def _pipe() -> tuple[io.FileIO, io.FileIO]:
    reader, writer = os.pipe()
    return io.FileIO(reader), io.FileIO(writer, "w")


def _file_without_name(folder: str) -> io.FileIO:
    """Returns a new file that cannot be left behind."""
    path = f"{folder}/{os.urandom(16).hex()}.log"
    file = io.FileIO(os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600), "r+")
    os.unlink(path)
    return file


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
