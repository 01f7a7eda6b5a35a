"""One call of `incr` counts twice.

The reply is lost, and redis-py repeats the command, as `Redis(host, port)` does since version 6.
`quorum` does not help, because no server can tell a retry from a new request. An idempotency key
does: see docs/retries.md.
"""

import uuid

import redis

from dovetail_db.simulator import Mode, Simulation

INCR_ONCE = """
if redis.call('SET', KEYS[2], 1, 'NX', 'EX', 86400) then redis.call('INCR', KEYS[1]) end
return tonumber(redis.call('GET', KEYS[1]))
"""


def count_once(sim: Simulation, mode: Mode) -> tuple[object, object]:
    """Return the counter after one plain increment, and after one with an idempotency key."""
    primary = sim.add_group(mode, sentinels=3 if mode == "async" else 0).wait_for_primary()

    with sim.add_client("ann") as ann:
        client = redis.Redis(*primary.address)

        sim.lose_next_reply(ann, "INCRBY")
        plain = client.incr("plain")

        sim.lose_next_reply(ann, "EVAL")
        with_key = client.eval(INCR_ONCE, 2, "safe", f"request:{uuid.uuid4()}")

    return plain, with_key


if __name__ == "__main__":
    for mode in ("async", "quorum"):
        with Simulation(seed=0) as sim:
            plain, with_key = count_once(sim, mode)
            print(f"{mode}: a plain INCR counts {plain}, one with an idempotency key {with_key}")
