"""Compose projects and their containers, for the tests on Docker."""

import json
import shutil
import uuid
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support import connect, run, wait_for

Service = dict[str, Any]

COMPOSE = ["docker-compose"] if shutil.which("docker-compose") else ["docker", "compose"]


@dataclass
class Container:
    name: str

    def inspect(self, field: str) -> Any:
        return json.loads(run("docker", "inspect", "--format", "{{json ." + field + "}}", self.name))

    def address(self) -> str:
        (network,) = self.inspect("NetworkSettings.Networks").values()
        assert network["IPAddress"], f"{self.name} has ended"
        return str(network["IPAddress"])

    def client(self, **options: Any) -> Any:
        """Waits until the server answers a client outside the container."""
        client = connect(self.address(), **options)
        wait_for(f"an answer of {self.name}", client.ping)
        return client

    def execute(self, *command: str) -> str:
        return run("docker", "exec", self.name, *command)

    def wait_until_healthy(self) -> None:
        wait_for(f"{self.name} to be healthy", lambda: self.inspect("State.Health.Status") == "healthy")

    def wait_for_exit(self) -> int:
        wait_for(f"{self.name} to end", lambda: not self.inspect("State.Running"))
        return int(self.inspect("State.ExitCode"))

    def user_of(self, client: Any) -> int:
        """The user of the server to which `client` is connected. Its real, effective and saved IDs must agree."""
        line = self.execute("grep", "^Uid:", f"/proc/{client.info('server')['process_id']}/status")
        (user,) = set(line.split()[1:])
        return int(user)


class Project:
    """A project with a unique name, and with the named volume `data`. Relative paths lead into `folder`."""

    def __init__(self, folder: Path, image: str) -> None:
        self.folder = folder
        self.image = image
        self.name = f"dovetail-test-{uuid.uuid4().hex[:8]}"
        self.file = folder / "compose.json"

    def compose(self, *arguments: str) -> str:
        return run(*COMPOSE, "--project-name", self.name, "--file", self.file, *arguments)

    def up(self, services: dict[str, Service]) -> list[Container]:
        """Starts the services, or replaces their containers. Health checks run more often than usual."""
        completed = {}
        for name, service in services.items():
            health = {"interval": "1s", **service.get("healthcheck", {})}
            completed[name] = {"image": self.image, "pull_policy": "never", **service, "healthcheck": health}

        self.file.write_text(json.dumps({"services": completed, "volumes": {"data": {}}}))
        self.compose("up", "--detach")
        return [Container(f"{self.name}-{name}-1") for name in services]

    def start(self, **service: Any) -> Container:
        return self.up({"redis": service})[0]

    def logs(self) -> str:
        return self.compose("logs", "--tail", "40")

    def remove(self) -> None:
        if self.file.exists():
            # pytest shows this if the test has failed.
            print(self.logs())
            self.compose("down", "--volumes", "--timeout", "0")
