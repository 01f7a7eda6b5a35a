"""Client-side caching of redis-py against the server: argv is the port."""

import os
import random
import sys
import threading
import time
from functools import partial

import redis
from redis.cache import CacheConfig, EvictionPolicy

PORT = int(sys.argv[1])

KEYS = 8

# With several I/O threads, the message about a change may come after the reply to the client that made it, as with
# Redis. Then a copy may be old for a moment.
PATIENCE = 20 if "DOVETAIL_IO_THREADS" in os.environ else 0


def connect(**options):
    return redis.Redis(
        host="127.0.0.1", port=PORT, protocol=3, decode_responses=True, socket_timeout=20, **options
    )


def caching(**options):
    config = CacheConfig(max_size=1000, eviction_policy=EvictionPolicy.LRU)
    return connect(cache_config=config, **options)


def check(got, want, what):
    assert got == want, f"{what}: got {got!r}, want {want!r}"


def check_copy(read, want, what):
    deadline = time.monotonic() + PATIENCE
    while (got := read()) != want and time.monotonic() < deadline:
        time.sleep(0.001)
    check(got, want, what)


def reads(server):
    """How often the server has run GET."""
    return server.info("commandstats").get("cmdstat_get", {"calls": 0})["calls"]


def copies_are_used_and_given_up():
    plain, client = connect(), caching()
    plain.flushall()
    plain.set("k", "1")
    check(client.get("k"), "1", "the first read")
    before = reads(plain)
    for _ in range(100):
        check(client.get("k"), "1", "a copy")
    check(reads(plain), before, "the server was asked again")
    for change, want in [
        (lambda: plain.set("k", "2"), "2"),
        (lambda: client.set("k", "3"), "3"),
        (lambda: plain.append("k", "4"), "34"),
        (lambda: plain.rename("k", "other"), None),
        (lambda: plain.copy("other", "k"), "34"),
        (lambda: plain.swapdb(0, 9), None),
        (lambda: plain.swapdb(0, 9), "34"),
        (lambda: plain.flushall(), None),
    ]:
        change()
        check_copy(partial(client.get, "k"), want, "after a change")
    plain.hset("h", mapping={"f": "1", "g": "2"})
    check(client.hgetall("h"), {"f": "1", "g": "2"}, "a hash")
    plain.hdel("h", "f")
    check_copy(partial(client.hgetall, "h"), {"g": "2"}, "a changed hash")
    check(client.mget("a", "b"), [None, None], "missing keys")
    plain.mset({"a": 1, "b": 2})
    check_copy(partial(client.mget, "a", "b"), ["1", "2"], "keys that were missing")


def together(count, work):
    """Runs work(number) in threads; the first failure is raised here."""
    failed = []

    def run(number):
        try:
            work(number)
        except Exception as error:
            failed.append(error)

    threads = [threading.Thread(target=run, args=(number,)) for number in range(count)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if failed:
        raise failed[0]


def random_changes_are_always_seen():
    """A value is set and then read by another client, which must not have an old copy."""

    def work(number):
        rng, writer, reader = random.Random(number), connect(), caching()
        for at in range(300):
            key = f"{number}:{rng.randrange(5)}"
            writer.set(key, at, px=rng.choice([None, 100_000]))
            for _ in range(rng.randrange(3)):
                check_copy(partial(reader.get, key), str(at), key)

    together(4, work)


def evict(r):
    """Evicts keys until the databases are nearly empty."""
    r.config_set("maxmemory-policy", "allkeys-random")
    try:
        r.config_set("maxmemory", 1)
        r.set("text:0", "x")
    finally:
        r.config_set("maxmemory", 0)


def change(r, rng):
    text, name = f"text:{rng.randrange(KEYS)}", f"hash:{rng.randrange(KEYS)}"
    field, value, soon = f"f{rng.randrange(3)}", rng.randrange(1000), rng.randrange(1, 20)
    changes = [
        partial(r.set, text, value),
        partial(r.set, text, value, px=soon),
        partial(r.getex, text, px=soon),
        partial(r.hset, name, mapping={field: value, "last": value}),
        partial(r.hpexpire, name, soon, field),
        partial(r.eval, "redis.call('SET', KEYS[1], ARGV[1])", 1, text, value),
        partial(r.delete, text, name),
        partial(r.swapdb, 0, 1),
    ]
    rare_changes = [r.flushdb, partial(evict, r), partial(r.client_kill_filter, _type="normal", skipme=True)]
    return rng.choice(changes if rng.randrange(30) else rare_changes)


def insist(action):
    """Tries again if the connection is cut. A write is refused while another client has lowered the memory limit."""
    while True:
        try:
            return action()
        except redis.ConnectionError:
            pass
        except redis.OutOfMemoryError:
            return None


def read_all(r):
    return [r.get(f"text:{n}") for n in range(KEYS)] + [r.hgetall(f"hash:{n}") for n in range(KEYS)]


def compare(plain, client):
    """The copies are those that the server has. While values still expire, the comparison starts again."""
    deadline = time.monotonic() + PATIENCE
    while True:
        before, copies, after = read_all(plain), read_all(client), read_all(plain)
        if before == after and (copies == after or time.monotonic() >= deadline):
            return check(copies, after, "the copies")


def copies_are_never_old():
    """Clients write at random while another one reads. Then its copies are compared with the server."""
    plain, client = connect(), caching()
    writers = [connect(), connect(), client]
    for turn in range(25):

        def work(number, turn=turn):
            rng = random.Random(f"{turn} {number}")
            for _ in range(6):
                insist(change(writers[number], rng))
                if number == 2:
                    insist(partial(read_all, client))

        together(3, work)
        insist(partial(compare, plain, client))


if __name__ == "__main__":
    copies_are_used_and_given_up()
    random_changes_are_always_seen()
    copies_are_never_old()
    print("all is well")
