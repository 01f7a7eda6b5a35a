"""A rate limiter with INCREX, and a hash of sessions in which each field expires on its own."""

import random
import threading

from checks import check, connect, must_fail, together, until


def admits(r, key, limit, cost=1, **window):
    """Counts a request in its window, unless that would exceed the limit. The first request opens the window."""
    _, counted = r.increx(key, byint=cost, ubound=limit, enx=True, **window)
    return counted == cost


def one_long_window(port):
    """All clients together get exactly what is allowed."""
    limit, admitted = 100, []

    def client(number):
        r, rng = connect(port), random.Random(number)
        for _ in range(40):
            cost = rng.choice([1, 1, 3])
            if admits(r, "quota", limit, cost, ex=3600):
                admitted.append(cost)

    together(8, client)
    r = connect(port)
    check(sum(admitted), limit, "requests in an hour")
    check(r.get("quota"), str(limit), "the counter")
    assert 0 < r.ttl("quota") <= 3600
    check(admits(r, "quota", limit, ex=3600), False, "one more request")
    check(admits(r, "another", limit, ex=3600), True, "a request of another user")


def many_short_windows(port):
    """A window is known by the moment at which it ends. None admits more than the limit."""
    limit, windows, guard = 5, {}, threading.Lock()

    def client(_):
        r = connect(port)
        while len(windows) < 10:
            with r.pipeline() as pipe:
                pipe.increx("burst", ubound=limit, px=20, enx=True).pexpiretime("burst")
                (_, counted), end = pipe.execute()
            if counted:
                with guard:
                    windows[end] = windows.get(end, 0) + 1

    together(8, client)
    assert max(windows.values()) <= limit, f"requests by window: {windows}"


def fixed_windows(ports):
    one_long_window(ports[0])
    many_short_windows(ports[0])
    r = connect(ports[0])

    def racing():
        """Reads and adds in two steps: two clients read 9 at the same time, and 11 requests pass."""
        r.set("raced", 9)
        for count in [int(r.get("raced")), int(r.get("raced"))]:
            if count < 10:
                r.incr("raced")
        check(r.get("raced"), "10", "requests")

    must_fail(racing, "a limiter that is not atomic")


def devices(ports):
    """A user has a hash with a field for each device. Each visit of a device prolongs its session."""
    together(6, lambda number: visits(connect(ports[0]), f"user:{number % 3}", f"device:{number}"))
    r = connect(ports[0])
    for user in range(3):
        check(r.hkeys(f"user:{user}"), [], "devices after the logout")
    sessions_end_one_by_one(r)
    visits_prolong_a_session(r)


def visits(r, user, device):
    for turn in range(20):
        check(r.hsetex(user, device, f"cart:{turn}", ex=1000), 1, "login")
        check(r.hgetex(user, device, ex=2000), [f"cart:{turn}"], "a visit")
        [left] = r.httl(user, device)
        assert 1000 < left <= 2000, f"seconds after a visit: {left}"
        check(r.hgetdel(user, device), [f"cart:{turn}"], "logout")
        check(r.hgetex(user, device, ex=2000), [None], "a visit after the logout")


def sessions_end_one_by_one(r):
    order = [f"device:{n}" for n in range(8)]
    with r.pipeline() as pipe:
        for number, device in enumerate(order):
            pipe.hsetex("ann", device, "x", px=50 + 20 * number)
        pipe.hset("ann", "name", "Ann").execute()
    seen = []

    def all_have_ended():
        alive = sorted(set(r.hkeys("ann")) - {"name"})
        seen.append(alive)
        return not alive

    def is_a_rest(alive):
        check(alive, order[len(order) - len(alive) :], "the sessions that end last")

    until(all_have_ended, "the end of all sessions")
    for alive in seen:
        is_a_rest(alive)
    check(r.hgetall("ann"), {"name": "Ann"}, "what has no expiry time")
    check(r.hpexpire("ann", 1, "name"), [1], "an expiry time for the last field")
    until(lambda: not r.exists("ann"), "the end of a hash without fields")
    must_fail(lambda: is_a_rest(order[:-1]), "a session that ends too early")


def visits_prolong_a_session(r):
    """The field "idle" expires after the first expiry time of "busy", and then "busy" is still there."""
    patience_ms = 50
    while True:
        r.hsetex("bob", mapping={"busy": "1", "idle": "1"}, px=patience_ms)
        if r.hgetex("bob", "busy", ex=1000) == ["1"]:
            break
        patience_ms *= 2  # this machine is too slow for a visit in time
    until(lambda: not r.hexists("bob", "idle"), "the end of a session without visits")
    check(r.hgetall("bob"), {"busy": "1"}, "a session with visits")
