"""Runs each scenario in the simulator and on processes of Redis. It must end in the same way, or be refused as expected.

    cargo x test --only simulator-scenarios
    sudo python compare.py /path/to/redis-server [SCENARIO ...]

It needs Linux, root, iproute2 and iptables, and `../examples` on PYTHONPATH.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import redis
from confirm_on_redis import HUB, Client, RealNetwork, run
from libraries import SCENARIOS
from redis_processes import Machine

from dovetail_db.simulator import MisuseError, Simulation

REFUSED = "refused: "


class Server(Machine):
    @property
    def url(self):
        return "redis://{}:{}".format(*self.address)

    def client(self, **options):
        return redis.Redis(*self.address, **options)


class Simulated(Simulation):
    def run_process(self, client, function):
        with client:
            function()


class Real(RealNetwork):
    """Adds what the scenarios need beyond the examples."""

    def __init__(self, cleanup, program):
        super().__init__(cleanup, program)
        self._processes = {}

    def add_server(self, *directives):
        server = self._add_machine(Server)
        folder = self._cleanup.enter_context(tempfile.TemporaryDirectory())
        Path(folder, "redis.conf").write_text("\n".join([f"port {server.address[1]}", "protected-mode no", "save ''", *directives]))
        self._start(server, folder)
        return server

    def add_cluster(self):
        directives = ["cluster-enabled yes", "cluster-node-timeout 2000", "repl-diskless-sync-delay 0"]
        self.servers = [self.add_server(*directives) for _ in range(6)]
        addresses = ["{}:{}".format(*server.address) for server in self.servers]
        cli = Path(self._program).with_name("redis-cli")
        create = [cli, "--cluster", "create", *addresses, "--cluster-replicas", "1", "--cluster-yes"]
        subprocess.run(create, check=True, stdout=subprocess.DEVNULL)

        def is_ready(server):
            is_synced = server.ask("INFO").get("master_link_status", "up") == "up"
            return is_synced and server.ask("CLUSTER INFO")["cluster_state"] == "ok"

        self.run_until(lambda: all(is_ready(server) for server in self.servers))
        return self

    def run_process(self, client, function):
        """Runs `function` in a process of its own, which `kill` can end."""
        if pid := os.fork():
            assert os.waitpid(pid, 0)[1] in (0, signal.SIGKILL)
            return
        try:
            with client:
                function()
            os._exit(0)
        finally:
            traceback.print_exc()
            os._exit(1)

    def kill(self, machine):
        if isinstance(machine, Client):
            os.kill(os.getpid(), signal.SIGKILL)
        elif machine in self._processes:
            self._processes[machine][0].kill()
            self._processes[machine][0].wait()
        else:
            self._group.kill(machine)

    def cut_power(self, machine):
        run(machine, "ip link set eth0 down")
        # The ARP entry would otherwise expire at a random time.
        run(HUB, "ip neighbour flush all")
        self.kill(machine)

    def restart(self, server):
        self._start(server, self._processes[server][1])

    def pause(self, server):
        self._processes[server][0].send_signal(signal.SIGSTOP)

    def resume(self, server):
        self._processes[server][0].send_signal(signal.SIGCONT)

    def run_until(self, check):
        deadline = time.monotonic() + 120
        while time.monotonic() < deadline:
            with suppress(redis.ConnectionError, redis.TimeoutError):
                if check():
                    return
            time.sleep(0.02)
        raise TimeoutError("the condition did not hold within two minutes")

    def _start(self, server, folder):
        process = subprocess.Popen(server.command(self._program, "redis.conf"), cwd=folder, stdout=subprocess.DEVNULL)
        self._processes[server] = process, folder
        self._cleanup.callback(self.kill, server)
        self.run_until(lambda: server.ask("PING"))


def print_outcome(program, place, name):
    """Runs in a process of its own, because the libraries keep global state and start threads."""
    function, _ = SCENARIOS[name]
    if place == "--real":
        with ExitStack() as cleanup:
            outcome = repr(function(Real(cleanup, program)))
    else:
        try:
            with Simulated(0) as sim:
                outcome = repr(function(sim))
        except MisuseError as error:
            outcome = REFUSED + str(error.__cause__ or error).split(". ")[0]
    print(f"\n{outcome}", file=sys.__stdout__, flush=True)
    os._exit(0)


def compare(program, name):
    """Returns "agree", "refused" or "wrong"."""
    outcomes = []
    for place in ("--real", "--simulated"):
        result = subprocess.run([sys.executable, __file__, program, place, name], capture_output=True, text=True, timeout=900)
        if result.returncode != 0:
            print(f"wrong    {name} {place} has failed:\n{result.stderr[-3000:]}", flush=True)
            return "wrong"
        outcomes.append(result.stdout.splitlines()[-1])

    real, simulated = outcomes
    _, reason = SCENARIOS[name]
    if reason:
        verdict = "refused" if simulated.startswith(REFUSED) and reason in simulated else "wrong"
    else:
        verdict = "agree" if simulated == real else "wrong"
    print(f"{verdict:8} {name}: {real} on Redis, {simulated} in the simulator", flush=True)
    return verdict


def main(program, *names):
    if names[:1] in (("--real",), ("--simulated",)):
        print_outcome(program, *names)

    subprocess.run([program, "--version"], check=True)
    # The runs on Redis mostly sleep.
    with ThreadPoolExecutor(4) as pool:
        verdicts = list(pool.map(lambda name: compare(program, name), names or SCENARIOS))
    print(", ".join(f"{verdicts.count(verdict)} {verdict}" for verdict in ("agree", "refused", "wrong")))
    return int("wrong" in verdicts)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) > 1 else __doc__)
