"""What the runner and the tests of Docker and Kubernetes share."""

import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
PACKAGING = ROOT / "server/packaging"
LAB = HERE / "lab/lab"

IMAGE = "localhost/dovetail:test"
PEER_IMAGE = "localhost/dovetail-peer:test"


class CommandFailed(Exception):
    """A program has ended with an error. The message has its output."""


def run(*command: str | Path, stdin: str = "") -> str:
    """Runs a program that must succeed, and returns its standard output."""
    result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=1200)
    if result.returncode != 0:
        raise CommandFailed(f"{' '.join(map(str, command))}: status {result.returncode}\n{result.stdout}{result.stderr}")
    return result.stdout.strip()


def wait_for[T](what: str, probe: Callable[[], T | None], seconds: float = 120) -> T:
    """Returns the first true result of `probe`. An error of a server or a program means "not yet"."""
    deadline = time.monotonic() + seconds
    last_error = None
    while time.monotonic() < deadline:
        try:
            if result := probe():
                return result
        except (redis.RedisError, CommandFailed, OSError) as error:
            last_error = error
        time.sleep(0.3)
    raise TimeoutError(f"waited {seconds} s for {what}") from last_error


def connect(host: str, port: int = 6379, **options: Any) -> Any:
    """A client that repeats no command, so that tests see each failure."""
    defaults: dict[str, Any] = {"decode_responses": True, "protocol": 2, "socket_timeout": 60, "retry": Retry(NoBackoff(), 0)}
    return redis.Redis(host, port, **(defaults | options))
