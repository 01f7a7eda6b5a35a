"""limits: three strategies for rate limits, in Lua scripts. argv is the port."""

import sys
import time

from limits import parse, storage, strategies

from checks import check, connect, together, until

PORT = int(sys.argv[1])


def exact(strategy, r):
    """Many threads together get exactly as many permissions as the limit says."""
    name = type(strategy).__name__
    limit = parse("100/hour")
    allowed = []

    def client(_):
        for _ in range(40):
            if strategy.hit(limit, name, "many"):
                allowed.append(1)

    together(8, client)
    check(len(allowed), 100, f"{name}: hits that are allowed")
    check(strategy.test(limit, name, "many"), False, f"{name}: test")
    reset, remaining = strategy.get_window_stats(limit, name, "many")
    check(remaining, 0, f"{name}: remaining")
    assert 0 < reset - time.time() <= 2 * 3600, f"{name}: reset at {reset}"
    check(strategy.hit(limit, name, "other"), True, f"{name}: another client")
    check(strategy.hit(limit, name, "other", cost=99), True, f"{name}: all that is left")
    check(strategy.hit(limit, name, "other"), False, f"{name}: one more")
    strategy.clear(limit, name, "many")
    check(strategy.hit(limit, name, "many"), True, f"{name}: after clear")


def renewed(strategy):
    """A limit that is used up is free again later."""
    name = type(strategy).__name__
    limit = parse("2/second")
    until(lambda: not strategy.hit(limit, name, "soon"), f"{name}: a refusal")
    until(lambda: strategy.hit(limit, name, "soon"), f"{name}: the next second")


def main():
    store = storage.storage_from_string(f"redis://127.0.0.1:{PORT}")
    for strategy in (
        strategies.FixedWindowRateLimiter,
        strategies.MovingWindowRateLimiter,
        strategies.SlidingWindowCounterRateLimiter,
    ):
        exact(strategy(store), connect(PORT))
        renewed(strategy(store))
    r = connect(PORT)
    assert int(r.info("commandstats")["cmdstat_evalsha"]["calls"]) > 300, "no Lua scripts"
    print("all is well")


main()
