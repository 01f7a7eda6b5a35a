"""Two clients hold the same lock.

Ann is cut off together with the primary, and takes the lock there. After the failover, Bob takes
it on the new primary. Under `quorum`, the old primary cannot confirm Ann's write.

No mode helps a holder that stalls until its lock expires. That takes a fencing token.
"""

import redis

from dovetail_db.simulator import Mode, Simulation


def takes_lock(client: redis.Redis) -> bool:
    try:
        return bool(client.lock("invoice", timeout=600).acquire(blocking=False))
    except redis.RedisError:
        return False


def count_holders(sim: Simulation, mode: Mode) -> int:
    group = sim.add_group(mode, sentinels=3 if mode == "async" else 0)
    primary = group.wait_for_primary()
    ann, bob = sim.add_client("ann"), sim.add_client("bob")

    with ann:
        client = redis.Sentinel(group.sentinel_addresses).master_for("mymaster", socket_timeout=2)
        client.ping()
        sim.isolate(primary, ann)
        ann_holds = takes_lock(client)

    group.wait_for_failover(primary)
    with bob:
        client = redis.Sentinel(group.sentinel_addresses).master_for("mymaster", socket_timeout=2)
        bob_holds = takes_lock(client)

    return ann_holds + bob_holds


if __name__ == "__main__":
    for mode in ("async", "quorum"):
        with Simulation(seed=0) as sim:
            print(f"{mode}: holders of the lock: {count_holders(sim, mode)}")
