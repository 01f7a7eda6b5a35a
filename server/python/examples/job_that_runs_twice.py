"""Two workers run the same job.

Ann takes the job from a primary that is cut off. The new primary still has the job, and gives it
to Bob. Under `quorum`, the old primary cannot confirm that Ann has taken it.

In any mode, a queue that hands out the jobs of a failed worker again can run a job twice. Only a
job that is safe to repeat helps there.
"""

import redis

from dovetail_db.simulator import Mode, Simulation


def gets_job(client: redis.Redis) -> bool:
    try:
        return client.lmove("jobs", "running") is not None
    except redis.RedisError:
        return False


def count_runs(sim: Simulation, mode: Mode) -> int:
    group = sim.add_group(mode, sentinels=3 if mode == "async" else 0)
    primary = group.wait_for_primary()
    ann, bob = sim.add_client("ann"), sim.add_client("bob")

    with ann:
        client = redis.Sentinel(group.sentinel_addresses).master_for("mymaster", socket_timeout=5)
        client.rpush("jobs", "send the invoice")
        assert client.wait(2, timeout=4000) == 2
        sim.isolate(primary, ann)
        ann_runs = gets_job(client)

    group.wait_for_failover(primary)
    with bob:
        client = redis.Sentinel(group.sentinel_addresses).master_for("mymaster", socket_timeout=5)
        bob_runs = gets_job(client)

    return ann_runs + bob_runs


if __name__ == "__main__":
    for mode in ("async", "quorum"):
        with Simulation(seed=0) as sim:
            print(f"{mode}: runs of the job: {count_runs(sim, mode)}")
