"""Scenarios with third-party libraries. `net` is a simulation or a real network, and the result is what `compare.py` compares.

Each scenario imports its library itself, which keeps the start of its process short. A TTL or a timeout that must not expire
is long, so that a slow machine gives the same result.
"""

import asyncio
import socket
import time
from contextlib import suppress

import redis
import redis.asyncio
from incr_counted_twice import count_once
from job_that_runs_twice import count_runs
from lock_with_two_holders import count_holders
from redis.backoff import NoBackoff
from redis.retry import Retry
from write_lost_despite_wait import write_survives

ONCE = {"retry": Retry(NoBackoff(), 0), "socket_timeout": 2}

# Each function by its name, with a part of the expected refusal if there is one.
SCENARIOS = {}


def scenario(function):
    return refused(None)(function)


def refused(reason):
    def add(function):
        SCENARIOS[function.__name__] = function, reason
        return function

    return add


def error_of(function):
    try:
        function()
    except Exception as error:
        return type(error).__name__
    return None


# redis-py


@scenario
def sentinel_lock_on_a_primary_that_is_cut_off(net):
    return count_holders(net, "async")


@scenario
def sentinel_write_despite_wait(net):
    return write_survives(net, "async")


@scenario
def sentinel_incr_with_a_lost_reply(net):
    return count_once(net, "async")


@scenario
def sentinel_job_on_a_primary_that_is_cut_off(net):
    return count_runs(net, "async")


@scenario
def cluster_client_after_a_failover(net):
    servers = net.add_cluster().servers
    client = redis.RedisCluster(startup_nodes=[redis.cluster.ClusterNode(*server.address) for server in servers])
    client.set("key", "value")
    old = client.get_node_from_key("key")
    client.get_redis_connection(old).wait(1, 60_000)
    net.kill(next(server for server in servers if server.address[0] == old.host))

    for _ in range(120):
        with suppress(redis.RedisError, redis.exceptions.RedisClusterException):
            return client.get("key")
        time.sleep(0.5)


@scenario
def lock_of_a_killed_holder(net):
    server, ann = net.add_server(), net.add_client("ann")

    def work():
        with server.client().lock("job", timeout=4):
            net.kill(ann)

    net.run_process(ann, work)
    lock = server.client().lock("job")
    return lock.acquire(blocking=False), lock.acquire(blocking_timeout=30)


@scenario
def lock_that_expires_during_the_work(net):
    lock = net.add_server().client().lock("job", timeout=0.5)
    lock.acquire()
    time.sleep(1)
    return error_of(lock.release)


@scenario
def write_to_a_paused_server(net):
    server = net.add_server()
    client = server.client(**ONCE)
    client.ping()
    net.pause(server)
    error = error_of(lambda: client.incr("count"))
    net.resume(server)
    time.sleep(1)
    return error, client.get("count")


def error_of_a_subscriber(net, fault):
    server = net.add_server()
    options = {socket.TCP_KEEPIDLE: 2, socket.TCP_KEEPINTVL: 2, socket.TCP_KEEPCNT: 4}
    client = server.client(socket_timeout=None, socket_keepalive_options=options, retry=ONCE["retry"])
    subscriber = client.pubsub()
    subscriber.subscribe("news")
    subscriber.get_message(timeout=30)
    fault(server)
    return error_of(subscriber.connection.read_response)


@scenario
def keepalive_after_a_power_cut(net):
    return error_of_a_subscriber(net, net.cut_power)


@scenario
def keepalive_in_a_partition(net):
    with net.add_client("ann") as ann:
        return error_of_a_subscriber(net, lambda server: net.partition([ann], [server]))


@scenario
def asyncio_lock_with_three_tasks(net):
    server = net.add_server()

    async def deposit():
        async with redis.asyncio.from_url(server.url) as client, client.lock("account"):
            balance = int(await client.get("balance") or 0)
            await asyncio.sleep(0.1)
            await client.set("balance", balance + 100)

    async def main():
        await asyncio.gather(deposit(), deposit(), deposit())

    asyncio.run(main())
    return server.client().get("balance")


@refused("the thread")
def subscriber_in_a_thread(net):
    client, messages = net.add_server().client(), []
    subscriber = client.pubsub()
    subscriber.subscribe(news=messages.append)
    subscriber.run_in_thread(sleep_time=0.1, daemon=True)
    net.run_until(lambda: client.publish("news", "hello") and messages)
    return messages[0]["data"]


# Queues


def run_celery(server, task, pool="solo"):
    """Runs a worker until it has run `task`, which has a countdown."""
    from celery import Celery
    from celery.worker import state

    app = Celery(broker=server.url)

    @app.task(name="job", acks_late=True)
    def job():
        task()
        state.should_stop = 0

    job.apply_async(countdown=1)
    app.WorkController(pool_cls=pool, concurrency=1, without_mingle=True, without_gossip=True).start()


@scenario
def celery_solo_worker(net):
    server = net.add_server()
    client = server.client()
    run_celery(server, lambda: client.incr("runs"))
    return client.get("runs"), client.llen("celery"), client.hlen("unacked")


@scenario
def celery_worker_that_is_killed(net):
    server, worker = net.add_server(), net.add_client("worker")
    net.run_process(worker, lambda: run_celery(server, lambda: net.kill(worker)))
    return server.client().llen("celery"), server.client().hlen("unacked")


@refused("thread")
def celery_worker_with_threads(net):
    server = net.add_server()
    run_celery(server, lambda: server.client().incr("runs"), pool="threads")
    return server.client().get("runs")


@scenario
def kombu_message_that_is_not_acknowledged(net):
    import kombu

    server, bodies = net.add_server(), []
    for is_first in (True, False):
        with kombu.Connection(server.url) as connection, connection.SimpleQueue("jobs") as jobs:
            if is_first:
                jobs.put("hello")
            bodies.append(jobs.get(timeout=30).payload)
    return bodies


@scenario
def rq_scheduled_job(net):
    import datetime

    import rq

    jobs = rq.Queue(connection=net.add_server().client())
    jobs.enqueue_in(datetime.timedelta(seconds=4), "math.sqrt", 4)
    before = len(jobs.scheduled_job_registry.get_jobs_to_schedule())
    time.sleep(5)
    return before, len(jobs.scheduled_job_registry.get_jobs_to_schedule())


@refused("the thread")
def rq_worker(net):
    import rq

    jobs = rq.Queue(connection=net.add_server().client())
    job = jobs.enqueue("math.sqrt", 4)
    rq.SimpleWorker([jobs], connection=jobs.connection).work(burst=True)
    return job.return_value()


@scenario
def arq_job_that_is_retried(net):
    import arq
    from arq.connections import RedisSettings

    settings = RedisSettings(*net.add_server().address)

    async def job(context):
        if context["job_try"] < 3:
            raise arq.Retry(defer=0.3)
        return context["job_try"]

    async def main():
        queued = await (await arq.create_pool(settings)).enqueue_job("job")
        await arq.Worker([arq.func(job, name="job")], redis_settings=settings, burst=True, poll_delay=0.1).main()
        return await queued.result(timeout=30)

    return asyncio.run(main())


@refused("the thread")
def dramatiq_worker(net):
    import dramatiq
    from dramatiq.brokers.redis import RedisBroker

    server = net.add_server()
    broker = RedisBroker(url=server.url, middleware=[])
    dramatiq.actor(lambda: server.client().incr("runs"), actor_name="job", broker=broker).send()
    dramatiq.Worker(broker, worker_threads=1).start()
    net.run_until(lambda: server.client().get("runs"))
    return server.client().get("runs")


@scenario
def huey_job_of_a_killed_worker(net):
    import huey

    server, worker = net.add_server(), net.add_client("worker")

    def work():
        jobs = huey.RedisHuey(url=server.url)
        job = jobs.task(name="job")(lambda: net.kill(worker))
        job(), job()
        jobs.execute(jobs.dequeue())

    net.run_process(worker, work)
    return server.client().llen("huey.redis.huey")


# Locks, limits and caches


@scenario
def limits_moving_window(net):
    import limits

    limiter = limits.strategies.MovingWindowRateLimiter(limits.storage.storage_from_string(net.add_server().url))
    limit = limits.parse("2 per 3 seconds")
    hits = [limiter.hit(limit) for _ in range(3)]
    time.sleep(3.5)
    return hits, limiter.hit(limit)


@scenario
def limits_after_a_restart(net):
    import limits

    server = net.add_server()
    limiter = limits.strategies.FixedWindowRateLimiter(limits.storage.storage_from_string(server.url, retry=Retry(NoBackoff(), 1)))
    limit = limits.parse("1 per hour")
    hits = [limiter.hit(limit) for _ in range(2)]
    net.kill(server)
    net.restart(server)
    return hits, limiter.hit(limit)


@scenario
def python_redis_lock_that_expires(net):
    import redis_lock

    client = net.add_server().client()
    first, second = (redis_lock.Lock(client, "job", expire=3) for _ in range(2))
    return first.acquire(), second.acquire(blocking=False), second.acquire(), error_of(first.release)


@refused("the thread")
def python_redis_lock_that_is_renewed(net):
    import redis_lock

    client = net.add_server().client()
    with redis_lock.Lock(client, "job", expire=3, auto_renewal=True):
        time.sleep(4)
        return redis_lock.Lock(client, "job").acquire(blocking=False)


@refused("a thread pool")
def pottery_redlock(net):
    import pottery

    masters = {net.add_server().client() for _ in range(3)}
    return [pottery.Redlock(key="job", masters=masters, auto_release_time=60).acquire(blocking=False) for _ in range(2)]


@scenario
def pottery_asyncio_redlock_without_one_server(net):
    import pottery

    servers = [net.add_server() for _ in range(3)]
    net.kill(servers[0])

    async def main():
        masters = {redis.asyncio.from_url(server.url) for server in servers}
        return [
            await pottery.AIORedlock(key="job", masters=masters, auto_release_time=60).acquire(blocking=False) for _ in range(2)
        ]

    return asyncio.run(main())


@scenario
def aiocache_value_that_expires(net):
    import aiocache

    host, port = net.add_server().address

    async def main():
        cache = aiocache.RedisCache(endpoint=host, port=port)
        await cache.set("key", "value", ttl=3)
        before = await cache.get("key")
        await asyncio.sleep(3.5)
        return before, await cache.get("key")

    return asyncio.run(main())


# Other ways to wait


async def ping(server):
    return await redis.asyncio.from_url(server.url).ping()


@refused("uvloop")
def uvloop_client(net):
    import uvloop

    return uvloop.run(ping(net.add_server()))


@refused("gevent")
def gevent_client(net):
    import gevent

    return gevent.spawn(net.add_server().client().ping).get()


@refused("eventlet")
def eventlet_client(net):
    import eventlet

    return eventlet.spawn(net.add_server().client().ping).wait()


@refused("trio")
def trio_client(net):
    import trio

    async def main(server):
        stream = await trio.open_tcp_stream(*server.address)
        await stream.send_all(b"PING\r\n")
        return await stream.receive_some()

    return trio.run(main, net.add_server())
