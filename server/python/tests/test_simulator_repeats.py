"""A seed gives the same timeline in any process. As a script, this file prints the timeline of a seed."""

from __future__ import annotations

import asyncio
import os
import random
import subprocess
import sys
import uuid

import pytest


def timeline(seed: int) -> str:
    import redis.asyncio

    from dovetail_db.simulator import Simulation

    async def work(name: str) -> None:
        with sim.add_client(name):
            async with redis.asyncio.RedisCluster(*cluster.servers[0].address) as client:
                await asyncio.gather(*(client.set(f"{name}{key}", str(uuid.uuid4())) for key in range(5)))
                async with client.lock("lock", timeout=5):
                    await asyncio.sleep(random.random() / 10)

    async def main() -> None:
        await asyncio.gather(work("ann"), work("bob"))

    with Simulation(seed) as sim:
        cluster = sim.add_cluster(replicas=0)
        asyncio.run(main())
        assert cluster.client().mget_nonatomic([f"ann{key}" for key in range(5)]).count(None) == 0

        client = sim.add_server().client()
        pipeline = client.pipeline()
        for number in range(5):
            client.register_script(f"return {number}")(client=pipeline)
        assert pipeline.execute() == list(range(5))

        subscriber = client.pubsub()
        subscriber.subscribe("one", "two", "three")
        while subscriber.get_message(timeout=0.1):
            pass
    return sim.timeline()


def in_new_process(parser: str, hash_seed: str, *seeds: str) -> list[str]:
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    output = subprocess.check_output([sys.executable, __file__, parser, *seeds], env=environment, text=True)
    return output.split("\f")


@pytest.mark.parametrize("parser", ["hiredis", "python"])
def test_a_seed_gives_the_same_timeline_in_another_process(parser: str) -> None:
    if parser == "hiredis":
        pytest.importorskip("hiredis")

    other, after_another_run = in_new_process(parser, "1", "3", "7")
    assert in_new_process(parser, "2", "7") == [after_another_run]
    assert other != after_another_run


if __name__ == "__main__":
    if sys.argv[1] == "python":
        sys.modules["hiredis"] = None  # type: ignore[assignment]
    print(*(timeline(int(seed)) for seed in sys.argv[2:]), sep="\f", end="")
