#!/usr/bin/env bash
# librdkafka 2.16 (in confluent-kafka 2.16.1, from PyPI).
#
# A broker's TLS port closes the connection of a client that speaks plain text. librdkafka has a hint for this case
# ("might be caused by incorrect security.protocol configuration"), but does not print it. It logs the failure at the
# level INFO, and does not pass it to the error callback. So Dovetail reads librdkafka's log, and adds its own hint.
# Apache Kafka 2.3.1 gives the same result as the TLS port here.
#
# Seen: the callback only learns that all brokers are down, and no message mentions security.protocol. Expected by most: the
# callback gets the failed connection, with the hint.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m pip install --quiet --disable-pip-version-check --target . confluent-kafka==2.16.1
python3 - <<'END'
import contextlib, logging.handlers, socket, ssl, threading
from confluent_kafka import KafkaException, Producer

listener = socket.create_server(("127.0.0.1", 0))

def serve():
    while True:
        with listener.accept()[0] as connection, contextlib.suppress(OSError):
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            request = ssl.MemoryBIO()
            request.write(connection.recv(65536))
            tls.wrap_bio(request, ssl.MemoryBIO(), server_side=True).do_handshake()

threading.Thread(target=serve, daemon=True).start()
errors, lines, logger = set(), logging.handlers.BufferingHandler(10**6), logging.Logger("client")
logger.addHandler(lines)
producer = Producer({"bootstrap.servers": "127.0.0.1:%d" % listener.getsockname()[1], "logger": logger,
                     "error_cb": lambda error: errors.add(error.name())})
with contextlib.suppress(KafkaException):
    producer.list_topics(timeout=3)
producer.poll(0)

failures = [line for line in lines.buffer if "APIVERSION_QUERY" in line.getMessage()]
print("callback:", errors, "\nlog:", failures[0].levelname, failures[0].getMessage())
assert errors == {"_ALL_BROKERS_DOWN"}
assert all(line.levelname == "INFO" for line in failures)
assert not any("security.protocol" in line.getMessage() for line in lines.buffer)
END
