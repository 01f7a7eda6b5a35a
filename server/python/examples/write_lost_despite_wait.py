"""A write is lost although `WAIT` has confirmed it.

One replica confirms the write. Then the primary fails while that replica is unreachable, and
Sentinel promotes the other replica. `quorum` keeps the write, at a price: one server of three
cannot take over, so the group is unavailable until the network heals.
"""

from contextlib import suppress

import redis

from dovetail_db.simulator import Mode, Simulation


def write_survives(sim: Simulation, mode: Mode) -> bool:
    group = sim.add_group(mode, sentinels=3 if mode == "async" else 0)
    primary = group.wait_for_primary()
    informed, behind = (server for server in group.servers if server != primary)

    sim.partition([primary], [behind])
    client = redis.Sentinel(group.sentinel_addresses).master_for("mymaster", socket_timeout=2)
    client.set("order", "paid")
    assert client.wait(1, timeout=1000) == 1

    sim.isolate(informed)
    sim.cut_power(primary)
    with suppress(TimeoutError):
        group.wait_for_failover(primary, timeout=20)

    sim.heal()
    new_primary = group.wait_for_failover(primary)
    return bool(redis.Redis(*new_primary.address).get("order") == b"paid")


if __name__ == "__main__":
    for mode in ("async", "quorum"):
        with Simulation(seed=0) as sim:
            print(f"{mode}: the write survives: {write_survives(sim, mode)}")
