"""pottery: locks and ids on three servers, and containers that behave as those of Python. argv is the ports."""

import sys

from pottery import BloomFilter, HyperLogLog, NextID, RedisCounter, RedisDeque, RedisDict, RedisList, RedisSet
from pottery import Redlock, synchronize

from checks import PATIENCE, Holders, check, connect, together

PORTS = [int(word) for word in sys.argv[1:]]


def locks():
    masters = {connect(port) for port in PORTS}
    holders = Holders()
    done = []

    @synchronize(key="together", masters=masters, auto_release_time=PATIENCE, blocking=True, timeout=PATIENCE)
    def work(number):
        holders.enter(number)
        done.append(number)
        holders.leave(number)

    together(5, work)
    check(sorted(done), [0, 1, 2, 3, 4], "threads that had the lock")
    lock = Redlock(key="printer", masters=masters, auto_release_time=PATIENCE)
    other = Redlock(key="printer", masters=masters, auto_release_time=PATIENCE)
    check(lock.acquire(), True, "acquire")
    check(other.acquire(blocking=False), False, "a second holder")
    check([connect(port).exists("redlock:printer") for port in PORTS], [1] * len(PORTS), "its keys")
    lock.extend()
    assert lock.locked() > 0, "the lock's time"
    lock.release()
    check(other.acquire(blocking=False), True, "the next holder")
    other.release()


def ids():
    masters = {connect(port) for port in PORTS}
    seen = []

    def take(_):
        own = NextID(key="orders", masters=masters, num_tries=1000)
        for _ in range(20):
            seen.append(next(own))

    together(3, take)
    check(len(set(seen)), 60, "different ids")


def containers():
    r = connect(PORTS[0])
    stock = RedisDict({"tea": 3}, redis=r, key="stock")
    stock["cups"] = [1, None, "x"]
    stock.update(milk=2)
    del stock["tea"]
    check(dict(stock), {"cups": [1, None, "x"], "milk": 2}, "RedisDict")
    check(r.hgetall("stock"), {'"cups"': '[1, null, "x"]', '"milk"': "2"}, "its hash")
    numbers = RedisList([1, 4, 9, 16, 25], redis=r, key="numbers")
    numbers[1:3] = [5, 10]
    numbers.insert(0, 0)
    check((numbers.pop(), list(numbers), numbers.index(10)), (25, [0, 1, 5, 10, 16], 3), "RedisList")
    last = RedisDeque("abc", maxlen=3, redis=r, key="last")
    last.append("d")
    last.rotate(1)
    check(list(last), ["d", "b", "c"], "RedisDeque")
    tags = RedisSet({"a", "b"}, redis=r, key="tags")
    tags.update({"c", "d"}, {"e"})
    tags.difference_update({"a", "c"})
    check((set(tags), "a" in tags, tags.isdisjoint({"a"})), ({"b", "d", "e"}, False, True), "RedisSet")
    votes = RedisCounter("aab", redis=r, key="votes")
    votes["b"] += 3
    check(votes.most_common(1), [("b", 4)], "RedisCounter")
    seen = BloomFilter({"a", "b"}, num_elements=100, false_positives=0.01, redis=r, key="seen")
    seen.add("c")
    check(list(seen.contains_many("a", "b", "c", "x")), [True, True, True, False], "BloomFilter")
    visitors = HyperLogLog(map(str, range(50)), redis=r, key="visitors")
    visitors.add("1")
    check(len(visitors), 50, "HyperLogLog")


locks()
ids()
containers()
print("all is well")
