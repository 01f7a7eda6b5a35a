"""The simulator either does what a real machine does, or says that it cannot."""

from __future__ import annotations

import _thread
import asyncio
import multiprocessing
import os
import queue
import select
import selectors
import signal
import socket
import struct
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import freezegun
import limits.storage
import pytest
import time_machine

from dovetail_db.simulator import Failure, MisuseError, NotSimulatedError, Simulation, explore

needs_epoll = pytest.mark.skipif(not hasattr(select, "epoll"), reason="needs Linux")


def connect(sim):
    return socket.create_connection(sim.add_server().address)


def client_of_another_machine(sim):
    client = sim.add_server().client()
    with sim.add_client("ann"):
        client.ping()


def library_outside_of_any_block(sim):
    sim.add_client("ann")
    limits.storage.storage_from_string(sim.add_server().url)


def code_of_a_paused_client(sim):
    with sim.add_client("ann") as ann:
        sim.pause(ann)
        time.sleep(1)


def blocking_call_beside_a_task(sim):
    async def main():
        with sim.add_client("ann"):
            task = asyncio.ensure_future(asyncio.sleep(0.1))
        time.sleep(0.2)
        await task

    asyncio.run(main())


EARLY_POLLER = select.poll()
LINGER = struct.pack("ii", 1, 0)

REFUSED = [
    ("the thread 'renewer'", lambda _: threading.Thread(target=print, name="renewer").start()),
    ("the thread", lambda _: threading.Timer(1, print).start()),
    ("a thread pool", lambda _: ThreadPoolExecutor().submit(print)),
    ("a thread of asyncio", lambda _: asyncio.run(asyncio.to_thread(time.sleep, 0.01))),
    ("start_new_thread", lambda _: _thread.start_new_thread(print, ())),
    ("another thread", lambda _: threading.Event().wait()),
    ("another thread", lambda _: queue.Queue().get()),
    ("another thread", lambda _: queue.SimpleQueue().get()),
    ("signal.alarm", lambda _: signal.alarm(1)),
    ("signal.setitimer", lambda _: signal.setitimer(signal.ITIMER_REAL, 1)),
    ("signal.pause", lambda _: signal.pause()),
    ("os.fork", lambda _: os.fork()),
    ("os.system", lambda _: os.system("true")),
    ("a process", lambda _: subprocess.run(["true"])),
    ("a process", lambda _: multiprocessing.get_context("spawn").Process(target=print).start()),
    ("time_machine", lambda _: time_machine.travel(0).start()),
    ("freezegun", lambda _: freezegun.freeze_time("2020-01-01").start()),
    ("a flag of `recv`", lambda sim: connect(sim).recv(1, socket.MSG_WAITALL)),
    ("SO_LINGER", lambda sim: connect(sim).setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, LINGER)),
    ("real files and simulated sockets", lambda sim: select.select([connect(sim), socket.socket()], [], [], 1)),
    ("a poller from outside", lambda sim: EARLY_POLLER.register(connect(sim))),
    ("belongs to the machine 'test'", client_of_another_machine),
    ("limits.* whose machine is unknown", library_outside_of_any_block),
    ("the paused client 'ann'", code_of_a_paused_client),
    ("a blocking call while the client 'ann' has tasks", blocking_call_beside_a_task),
]


@pytest.mark.parametrize(("message", "action"), REFUSED)
def test_a_refusal_cannot_be_swallowed(message, action):
    with pytest.raises(MisuseError, match=f"{message}.* is not simulated"), Simulation() as sim:
        with pytest.raises(NotSimulatedError), suppress(Exception):
            action(sim)


def test_a_real_test_server_is_refused_because_its_ttls_keep_real_time(dovetail):
    client = dovetail.client()
    client.ping()
    with pytest.raises(MisuseError, match="dovetail_db.Server.* is not simulated"), Simulation():
        client.ping()
    assert client.ping()


def test_a_refusal_replaces_the_failure_that_it_may_have_caused():
    def test(_sim):
        with suppress(BaseException):
            threading.Thread(target=print).start()
        raise AssertionError("two holders")

    with pytest.raises(Failure, match="the thread .* is not simulated") as failure:
        explore(1, test)
    assert "two holders" not in str(failure.value)


def test_an_earlier_thread_keeps_real_time_and_cannot_use_the_simulation():
    requests, replies = queue.SimpleQueue(), []
    answered = threading.Lock()
    answered.acquire()

    def work():
        client = requests.get()
        replies.append(time.time())
        with suppress(NotSimulatedError):
            client.ping()
        answered.release()

    thread = threading.Thread(target=work, name="worker")
    thread.start()
    with pytest.raises(MisuseError, match="the thread 'worker'"), Simulation() as sim:
        requests.put(sim.add_server().client())
        answered.acquire()
    thread.join()
    assert replies[0] > sim.now.timestamp() + 3600


def held_lock():
    lock = threading.Lock()
    lock.acquire()
    return lock


@pytest.mark.parametrize(
    "wait",
    [
        lambda seconds: threading.Event().wait(seconds),
        lambda seconds: threading.Semaphore(0).acquire(timeout=seconds),
        lambda seconds: held_lock().acquire(timeout=seconds),
        lambda seconds: queue.Queue().get(timeout=seconds),
        lambda seconds: queue.SimpleQueue().get(timeout=seconds),
        lambda seconds: select.select([], [], [], seconds),
        lambda seconds: select.poll().poll(seconds * 1000),
        lambda seconds: selectors.DefaultSelector().select(seconds),
    ],
)
def test_each_timeout_passes_in_simulated_time(simulation, wait):
    with suppress(queue.Empty):
        wait(0.02)
    assert simulation.elapsed == pytest.approx(0.02, abs=0.002)


def test_the_other_functions_of_time_follow_the_simulation(simulation):
    simulation.advance(2)
    assert time.clock_gettime(time.CLOCK_REALTIME) == time.time()
    assert time.clock_gettime(time.CLOCK_MONOTONIC) == time.monotonic()
    assert time.gmtime()[:6] == (2025, 1, 1, 0, 0, 2)
    assert time.ctime() == time.asctime() == time.ctime(time.time())
    assert time.strftime("%c") == time.strftime("%c", time.localtime(time.time()))


@pytest.mark.parametrize("name", ["SelectSelector", "PollSelector", "DefaultSelector"])
def test_a_selector_waits_for_a_simulated_socket(simulation, name):
    with connect(simulation) as connection, getattr(selectors, name)() as selector:
        selector.register(connection, selectors.EVENT_READ)
        assert not selector.select(0.2)
        connection.send(b"PING\r\n")
        assert selector.select(0.2) and connection.recv(100) == b"+PONG\r\n"


@needs_epoll
def test_epoll_forgets_a_closed_socket_and_refuses_edge_triggering():
    with pytest.raises(MisuseError, match="EPOLLET"), Simulation() as sim, closing(select.epoll()) as poller:
        with connect(sim) as connection:
            poller.register(connection, select.EPOLLOUT)
            assert poller.poll(0.1) == [(connection.fileno(), select.EPOLLOUT)]

        with connect(sim) as connection:
            assert poller.poll(0.1) == []
            poller.register(connection, select.EPOLLIN | select.EPOLLET)
            poller.poll(0.1)


@needs_epoll
def test_poll_reports_the_end_of_a_stream_behind_unread_bytes(simulation):
    with connect(simulation) as connection:
        poller = select.poll()
        poller.register(connection, select.POLLIN | select.POLLRDHUP)
        for command, expected in ((b"PING", select.POLLIN), (b"QUIT", select.POLLIN | select.POLLRDHUP)):
            connection.send(command + b"\r\n")
            time.sleep(0.01)
            assert poller.poll(0) == [(connection.fileno(), expected)]
        assert connection.recv(100) == b"+PONG\r\n+OK\r\n"


def test_a_wait_can_include_the_pipe_that_wakes_an_event_loop(simulation):
    reader, writer = socket.socketpair()
    with connect(simulation) as connection, reader, writer:
        assert select.select([connection, reader], [], [], 0.1)[0] == []
        writer.send(b"x")
        assert select.select([connection, reader], [], [], 0.1)[0] == [reader]


def test_a_set_of_clients_has_the_same_order_in_each_run():
    kept = []

    def order():
        with Simulation() as sim:
            server = sim.add_server()
            clients = [server.client() for _ in range(8)]
            kept.append(clients)
            return [clients.index(client) for client in set(clients)]

    assert order() == order() == order()


UNSTEADY = """
runs = []

def test_unsteady(simulation):
    runs.append(1)
    simulation.note(f"run {len(runs)}")
    assert False
"""


def test_a_report_says_that_a_failure_does_not_repeat(run_pytest, tmp_path):
    (tmp_path / "test_unsteady.py").write_text(UNSTEADY)
    module = {}
    exec(UNSTEADY, module)
    with pytest.raises(Failure) as failure:
        explore(1, module["test_unsteady"])

    for report in (str(failure.value), run_pytest(status=pytest.ExitCode.TESTS_FAILED)):
        assert "run 1" in report and "does not repeat" in report and "Repeat it" not in report
