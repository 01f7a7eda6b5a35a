"""Replicated groups and clusters."""

import asyncio
import socket
from datetime import UTC, datetime, timedelta

import pytest
from freezegun import freeze_time
from redis.backoff import NoBackoff
from redis.retry import Retry

from dovetail_db import Cluster, ReplicatedGroup
from dovetail_db._group import _reserve_port

NEW_YEAR = datetime(2040, 1, 1, tzinfo=UTC)

# Each sentinel disconnects the clients of a server whose role it corrects, and one may do so after the group has settled.
RETRY = Retry(NoBackoff(), 10)


def get_with_asyncio(topology, key):
    async def get():
        async with topology.async_client(ssl=False) as client:
            return await client.get(key)

    return asyncio.run(get())


@pytest.mark.parametrize("mode", ["async", "quorum"])
def test_a_group_fails_over_twice_with_one_clock(mode):
    with ReplicatedGroup(mode, requirepass="secret") as group:
        group.clock.freeze(NEW_YEAR)
        client = group.client()
        client.set("owner", "ann")
        assert client.wait(2, 0) == 2
        assert get_with_asyncio(group, "owner") == b"ann"

        first = group.primary
        assert group.failover() is not first
        group.clock.advance(60)
        first.restart()
        group.sentinels[0].restart()
        assert len(group.replicas) == 2

        silent = group.primary
        silent.pause()
        assert group.wait_for_primary() is not silent
        group.clock.advance(60)
        silent.resume()

        group.wait_for_primary()
        assert group.client(retry=RETRY).get("owner") == b"ann"
        times = {server.client(retry=RETRY).time() for server in group.servers}
        assert times == {((NEW_YEAR + timedelta(seconds=120)).timestamp(), 0)}


def test_a_directive_that_a_failover_would_overwrite_is_refused():
    with pytest.raises(ValueError, match="down_after"):
        Cluster(cluster_node_timeout=30_000)
    with pytest.raises(ValueError, match="down_after"):
        ReplicatedGroup("quorum", quorum_election_timeout_ms=30_000)


def test_the_port_for_a_member_stays_taken_until_it_starts():
    with socket.socket() as stranger, pytest.raises(OSError, match="in use"):
        stranger.bind(("127.0.0.1", _reserve_port()))


@pytest.mark.dovetail_group("quorum")
def test_waiting_without_a_majority_times_out_while_time_is_frozen(dovetail_group):
    for replica in dovetail_group.replicas:
        replica.kill()

    with freeze_time(NEW_YEAR), pytest.raises(TimeoutError, match="a primary"):
        dovetail_group.wait_for_primary(timeout=0.1)


@pytest.mark.dovetail_cluster(replicas=1, requirepass="secret")
def test_a_cluster_replaces_a_primary_and_takes_it_back(dovetail_cluster):
    first = dovetail_cluster.primary_for("owner")
    client = first.client()
    client.set("owner", "ann")
    assert client.wait(1, 0) == 1

    first.kill()
    assert dovetail_cluster.primary_for("owner") is not first
    assert dovetail_cluster.client().get("owner") == get_with_asyncio(dovetail_cluster, "owner") == b"ann"

    first.restart()
    assert len(dovetail_cluster.primaries) == 3
    assert first.client().info("replication")["role"] == "slave"


@pytest.mark.dovetail_cluster(shards=3, replicas=0)
def test_the_linked_clock_is_that_of_the_cluster(dovetail_cluster, dovetail_clock):
    client = dovetail_cluster.client()
    client.set("session", "ann", ex=3600)

    dovetail_clock.advance(3601)

    assert client.get("session") is None
