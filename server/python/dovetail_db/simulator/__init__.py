"""Run unchanged redis-py against Dovetail servers on a simulated network and clock.

    with Simulation(seed=7) as sim:
        group = sim.add_group("async", sentinels=3)
        client = redis.Sentinel(group.sentinel_addresses).master_for("mymaster")

        old = group.wait_for_primary()
        sim.kill(old)
        group.wait_for_failover(old)
        client.set("still", "works")

The guide is docs/testing/simulator.md.
"""

from ._errors import (
    ConfigError,
    CrashError,
    Killed,
    MisuseError,
    NotReadyError,
    NotSimulatedError,
    ReplyError,
    SimulationError,
    StuckError,
)
from ._explore import Failure, explore
from ._simulation import Simulation
from ._topology import Client, Cluster, Group, Mode, Node

__all__ = [
    "Client",
    "Cluster",
    "ConfigError",
    "CrashError",
    "Failure",
    "Group",
    "Killed",
    "MisuseError",
    "Mode",
    "Node",
    "NotReadyError",
    "NotSimulatedError",
    "ReplyError",
    "Simulation",
    "SimulationError",
    "StuckError",
    "explore",
]
