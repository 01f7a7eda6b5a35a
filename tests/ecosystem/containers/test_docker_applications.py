"""The Redis service of twelve applications, with the settings of their public Compose files and only the image swapped.

The applications themselves do not run.
"""

import pytest

from compose import Project, Service
from support import PEER_IMAGE

PASSWORD = "sesame"
PING = {"test": ["CMD", "redis-cli", "ping"]}
NAMED = ["data:/data"]

APPLICATIONS: dict[str, Service] = {
    "airflow": {"healthcheck": PING},
    "authentik": {
        "command": "--save 60 1 --loglevel warning",
        "healthcheck": {"test": "redis-cli ping | grep PONG"},
        "volumes": NAMED,
    },
    "chatwoot": {"command": ["sh", "-c", f"redis-server --requirepass {PASSWORD}"], "volumes": NAMED},
    "immich": {"healthcheck": {"test": "redis-cli ping || exit 1"}},
    "langfuse": {"command": f"--requirepass {PASSWORD}", "healthcheck": PING},
    "mastodon": {"healthcheck": PING, "volumes": ["./redis:/data"]},
    "n8n": {"healthcheck": PING, "volumes": NAMED},
    "netbox": {"command": "redis-server --appendonly yes", "volumes": NAMED},
    "nextcloud": {},
    "paperless": {"volumes": NAMED},
    "searxng": {
        "command": 'redis-server --save "" --appendonly no',
        "cap_drop": ["ALL"],
        "cap_add": ["SETGID", "SETUID", "DAC_OVERRIDE"],
    },
    "sentry": {"healthcheck": {"test": "redis-cli ping"}, "volumes": NAMED, "ulimits": {"nofile": 10032}},
}


@pytest.mark.parametrize("volume", ["new", "used"])
@pytest.mark.parametrize("application", APPLICATIONS)
def test_compose_file_works_and_keeps_its_data(project: Project, application: str, volume: str) -> None:
    service = APPLICATIONS[application]
    command = str(service.get("command"))
    password = PASSWORD if PASSWORD in command else None
    saves = '--save ""' not in command

    visits = 0
    if volume == "used":
        peer = project.start(**service, image=PEER_IMAGE).client(password=password)
        if saves:
            visits = peer.incr("visits")
            peer.save()

    container = project.start(**service)
    client = container.client(password=password)
    container.wait_until_healthy()
    assert container.user_of(client) == 999
    assert client.incr("visits") == visits + 1

    # Only an orderly shutdown saves this write.
    project.compose("restart", "--timeout", "60")
    assert container.client(password=password).get("visits") == (str(visits + 1) if saves else None)
