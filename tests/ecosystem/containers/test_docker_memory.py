"""With the image's defaults, which have no `maxmemory`, no frozen peer and no save gets a container killed for lack of memory."""

import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

import pytest

from compose import Container, Project, Service
from support import run, wait_for

pytestmark = pytest.mark.parametrize("limit", [256, 512, 2048], ids="{}mb".format)

VALUE = os.urandom(100_000)
VALUES_PER_MEGABYTE = 10


def limited(megabytes: int, command: str | None = None) -> Service:
    return {"mem_limit": f"{megabytes}m", "memswap_limit": f"{megabytes}m", "command": command}


class Dataset:
    """Fills a share of the container's memory."""

    def __init__(self, client: Any, limit: int, percent: int) -> None:
        self.client = client
        self.megabytes = limit * percent // 100
        self.write(self.megabytes)

    def write(self, megabytes: int) -> None:
        """Writes the same keys again and again, so that only buffers grow."""
        for batch in range(megabytes):
            self.client.mset({f"{batch % self.megabytes}:{index}": VALUE for index in range(VALUES_PER_MEGABYTE)})


@contextmanager
def frozen(container: Container) -> Iterator[None]:
    run("docker", "pause", container.name)
    try:
        yield
    finally:
        run("docker", "unpause", container.name)


def assert_none_killed(*containers: Container) -> None:
    for container in containers:
        state = container.inspect("State")
        assert state["Running"] and not state["OOMKilled"], f"{container.name} was killed: {state}"


def freeze_follower(primary: Container, follower: Container, limit: int) -> None:
    """Writes more than the limit while the follower is frozen, and then lets it catch up."""
    writer, reader = primary.client(), follower.client()

    def catch_up(stage: str) -> None:
        # A member that is not the primary serves no reads, so compare offsets.
        wait_for(f"the follower to be {stage}", lambda: reader.info("replication")["master_link_status"] == "up", seconds=300)
        offset = writer.info("replication")["master_repl_offset"]
        wait_for(f"the follower to be {stage}", lambda: reader.info("replication")["slave_repl_offset"] >= offset, seconds=300)

    try:
        catch_up("connected")
        dataset = Dataset(writer, limit, percent=70)
        catch_up("filled")
        with frozen(follower):
            dataset.write(limit * 3 // 2)
        catch_up("back")
    finally:
        # This explains a broken connection better than its exception does.
        assert_none_killed(primary, follower)


def test_frozen_replica(project: Project, limit: int) -> None:
    primary, replica = project.up({"primary": limited(limit), "replica": limited(limit, "--replicaof primary 6379")})
    freeze_follower(primary, replica, limit)


# With the smaller datasets, a copy just fits or just does not, so the choice between a fork and slices matters.
@pytest.mark.parametrize("percent", [42, 47, 70])
def test_save_after_a_sync(project: Project, limit: int, percent: int) -> None:
    primary, replica = project.up({"primary": limited(limit), "replica": limited(limit)})
    dataset, reader = Dataset(primary.client(), limit, percent), replica.client()
    try:
        # A slow save lets the writes replace all values meanwhile.
        reader.config_set("rdb-key-save-delay", 2000)
        reader.replicaof("primary", 6379)
        wait_for("the full sync", lambda: reader.info("replication")["master_link_status"] == "up", seconds=300)
        dataset.write(dataset.megabytes * 2)
        wait_for("the save to begin", lambda: reader.info("persistence")["rdb_saves"])
        wait_for("the save to end", lambda: not reader.info("persistence")["rdb_bgsave_in_progress"], seconds=300)
        assert reader.info("persistence")["rdb_last_bgsave_status"] == "ok"
    finally:
        assert_none_killed(primary, replica)


def test_frozen_member(project: Project, limit: int) -> None:
    # With a long timeout, a busy machine causes no election.
    shard = "--quorum-members a:6379 b:6379 c:6379 --quorum-election-timeout-ms 10000"
    members = project.up({name: limited(limit, f"{shard} --replica-announce-ip {name}") for name in "abc"})
    wait_for("all votes", lambda: all(member.client().info("replication")["quorum_has_vote"] for member in members))

    primary, follower, other = sorted(members, key=lambda member: member.client().info("replication")["role"] != "master")
    freeze_follower(primary, follower, limit)
    assert_none_killed(other)


@pytest.mark.parametrize("kind", ["reader", "subscriber", "monitor"])
def test_frozen_client(project: Project, limit: int, kind: str) -> None:
    container = project.start(**limited(limit))
    client = container.client()
    # Clients may use a quarter of the memory.
    Dataset(client, limit, percent=50)

    values = limit * VALUES_PER_MEGABYTE * 3 // 2
    requests = {"reader": b"GETRANGE 0:0 1 -1\r\n" * values, "subscriber": b"SUBSCRIBE news\r\n", "monitor": b"MONITOR\r\n"}
    try:
        with socket.create_connection((container.address(), 6379), timeout=60) as link:
            # The server may stop reading from this client, or close its connection.
            with suppress(TimeoutError, ConnectionError):
                link.sendall(requests[kind])
                link.recv(1)

            for _ in range(values):
                client.publish("news", VALUE)
            assert client.ping()
    finally:
        assert_none_killed(container)
