"""redis-py over TLS: argv is port, folder with certificates."""

import sys

import redis

PORT, FOLDER = int(sys.argv[1]), sys.argv[2]


def connect(**options):
    return redis.Redis(
        host="localhost",
        port=PORT,
        ssl=True,
        ssl_ca_certs=f"{FOLDER}/ca.crt",
        socket_timeout=20,
        **options,
    )


own = {"ssl_certfile": f"{FOLDER}/client.crt", "ssl_keyfile": f"{FOLDER}/client.key"}
r = connect(**own)
assert r.set("key", b"v" * 1_000_000) is True
assert r.get("key") == b"v" * 1_000_000
with r.pipeline() as pipe:
    for number in range(1000):
        pipe.incr("count")
    assert pipe.execute() == list(range(1, 1001))
subscriber = r.pubsub(ignore_subscribe_messages=True)
subscriber.subscribe("channel")
assert subscriber.get_message(timeout=20) is None
assert r.publish("channel", "message") == 1
assert subscriber.get_message(timeout=20)["data"] == b"message"
try:
    connect().ping()
    raise AssertionError("a client without a certificate is served")
except redis.ConnectionError:
    pass
print("all is well")
