"""Runs the four examples, unchanged, on processes of Redis, and compares their outcomes with those of the simulator.

    sudo python confirm_on_redis.py /path/to/redis-server

Each machine is a network namespace, and the faults are rules of iptables. So it needs Linux, root, iproute2 and iptables.
It takes about a minute, and does not touch the network of the host.
"""

from __future__ import annotations

import ctypes
import os
import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from typing import cast

import redis
from incr_counted_twice import count_once
from job_that_runs_twice import count_runs
from lock_with_two_holders import count_holders
from redis_processes import Machine, RedisGroup
from write_lost_despite_wait import write_survives

from dovetail_db.simulator import Mode, Simulation

# The namespace of the bridge, and of the code outside of any `with client:` block. No fault affects it.
HUB = Machine(("10.0.0.254", 0), f"dovetail-{os.getpid()}")


def run(machine: Machine, command: str) -> None:
    subprocess.run(machine.command(*command.split()), check=True)


def move_to(machine: Machine) -> None:
    """Makes this thread open its sockets on `machine`."""
    with open(f"/run/netns/{machine.namespace}") as namespace:
        if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), 0) != 0:
            raise OSError(ctypes.get_errno(), "setns has failed")


class Client(Machine):
    def __enter__(self) -> Client:
        move_to(self)
        return self

    def __exit__(self, *_: object) -> None:
        move_to(HUB)


class RealNetwork:
    """The methods of `Simulation` that the examples use."""

    def __init__(self, cleanup: ExitStack, program: str) -> None:
        self._cleanup, self._program = cleanup, program
        self._machines: list[Machine] = []

        self._add_namespace(HUB)
        run(HUB, "ip link add name hub type bridge")
        self._bring_up(HUB, "hub")
        move_to(HUB)

    def add_group(self, mode: Mode, sentinels: int) -> RedisGroup:
        assert (mode, sentinels) == ("async", 3)
        self._group = RedisGroup(self._cleanup, self._program, [self._add_machine() for _ in range(6)])
        return self._group

    def add_client(self, _name: str) -> Machine:
        return self._add_machine(Client)

    def partition(self, one_side: Sequence[Machine], other_side: Sequence[Machine]) -> None:
        for receivers, senders in ((one_side, other_side), (other_side, one_side)):
            hosts = ",".join(sender.address[0] for sender in senders)
            for receiver in receivers:
                run(receiver, f"iptables -A INPUT -s {hosts} -j DROP")

    def isolate(self, *machines: Machine) -> None:
        self.partition(machines, [other for other in self._machines if other not in machines])

    def heal(self) -> None:
        for machine in self._machines:
            run(machine, "iptables -F")

    def cut_power(self, machine: Machine) -> None:
        run(machine, "ip link set eth0 down")
        self._group.kill(machine)

    def lose_next_reply(self, client: Machine, command: str) -> None:
        """Marks the first connection that sends `command`, and drops all that it receives from then on."""
        once = "-m limit --limit 1/day --limit-burst 1"
        run(client, f"iptables -A OUTPUT -m string --algo bm --string {command} {once} -j CONNMARK --set-mark 1")
        run(client, "iptables -A INPUT -m connmark --mark 1 -j DROP")

    def _add_machine(self, cls: type[Machine] = Machine) -> Machine:
        number = len(self._machines) + 1
        machine = cls((f"10.0.0.{number}", 7000 + number), f"{HUB.namespace}-{number}")
        self._machines.append(machine)

        self._add_namespace(machine)
        run(HUB, f"ip link add name port{number} type veth peer name eth0 netns {machine.namespace}")
        run(HUB, f"ip link set port{number} master hub up")
        self._bring_up(machine, "eth0")
        return machine

    def _add_namespace(self, machine: Machine) -> None:
        subprocess.run(["ip", "netns", "add", str(machine.namespace)], check=True)
        self._cleanup.callback(subprocess.run, ["ip", "netns", "delete", str(machine.namespace)], check=True)

    def _bring_up(self, machine: Machine, device: str) -> None:
        run(machine, f"ip address add {machine.address[0]}/24 dev {device}")
        run(machine, f"ip link set dev {device} up")


def main(program: str) -> int:
    version = subprocess.run([program, "--version"], check=True, capture_output=True, text=True).stdout
    print(f"{version.strip()}, redis-py {redis.__version__}")

    differences = 0
    for example in (count_holders, write_survives, count_once, count_runs):
        with Simulation(seed=0) as sim:
            simulated = example(sim, "async")
        with ExitStack() as cleanup:
            real = example(cast(Simulation, RealNetwork(cleanup, program)), "async")

        print(f"{example.__module__}: {real} on Redis, {simulated} in the simulator", flush=True)
        differences += real != simulated
    return differences


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]) if len(sys.argv) == 2 else __doc__)
