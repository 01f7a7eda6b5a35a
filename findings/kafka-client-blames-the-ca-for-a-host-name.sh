#!/usr/bin/env bash
# librdkafka 2.16 (in confluent-kafka 2.16.1, from PyPI). The script also needs the program openssl.
#
# A client trusts a broker's certificate, but connects by an IP address that the certificate does not list. librdkafka
# correctly refuses the connection, but says to check ssl.ca.location or to install CA certificates. So Dovetail's message
# names both causes.
#
# Seen: exactly the same error as for an unknown CA. Expected by most: an error that mentions the host name.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m pip install --quiet --disable-pip-version-check --target . confluent-kafka==2.16.1
for name in broker other; do
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $name.key -out $name.crt \
		-subj /CN=$name -addext subjectAltName=DNS:localhost 2>/dev/null
done
python3 - <<'END'
import contextlib, socket, ssl, threading
from confluent_kafka import KafkaException, Producer

listener = socket.create_server(("127.0.0.1", 0))
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("broker.crt", "broker.key")

def serve():
    while True:
        with contextlib.suppress(OSError), tls.wrap_socket(listener.accept()[0], server_side=True) as connection:
            connection.recv(65536)

def tls_errors(host, ca):
    errors = []
    producer = Producer({"bootstrap.servers": "%s:%d" % (host, listener.getsockname()[1]), "security.protocol": "ssl",
                         "ssl.ca.location": ca, "log_level": 0, "error_cb": errors.append})
    with contextlib.suppress(KafkaException):
        producer.list_topics(timeout=2)
    producer.poll(0)
    return {error.str().split(": ", 1)[1].split(" (after")[0] for error in errors if "verify failed" in error.str()}

threading.Thread(target=serve, daemon=True).start()
wrong_host, unknown_ca = tls_errors("127.0.0.1", "broker.crt"), tls_errors("localhost", "other.crt")
print("wrong host name:", wrong_host, "\nunknown CA:", unknown_ca)
assert not tls_errors("localhost", "broker.crt")
assert wrong_host and wrong_host == unknown_ca
END
