"""Runs operations through redis-py, as libraries.rs describes. Arguments: the name of the primary, then whom to ask for it."""

import json
import sys

from redis.backoff import NoBackoff
from redis.exceptions import RedisError
from redis.retry import Retry
from redis.sentinel import MasterNotFoundError, Sentinel


def connect(name, addresses):
    """These are the settings that docs/retries.md recommends. A retry could apply a write twice."""
    hosts = [(host, int(port)) for host, port in (address.split(":") for address in addresses)]
    settings = {"retry": Retry(NoBackoff(), 0), "socket_connect_timeout": 1}
    sentinel = Sentinel(hosts, sentinel_kwargs={**settings, "socket_timeout": 1})
    client = sentinel.master_for(name, socket_timeout=2, **settings)
    # The checker needs the replies of the server, not the library's True or False.
    client.response_callbacks.clear()
    return client


def run(client, commands):
    if len(commands) == 1:
        return client.execute_command(*commands[0])
    transaction = client.pipeline()
    for command in commands[1:-1]:
        transaction.execute_command(*command)
    return transaction.execute()


def encode(reply):
    if reply is None:
        return b"$-1\r\n"
    if isinstance(reply, int):
        return b":%d\r\n" % reply
    if isinstance(reply, list):
        return b"*%d\r\n" % len(reply) + b"".join(map(encode, reply))
    return b"$%d\r\n%s\r\n" % (len(reply), reply)


def send(resp):
    sys.stdout.buffer.write(resp)
    sys.stdout.buffer.flush()


def main():
    client = connect(sys.argv[1], sys.argv[2:])
    send(b"+ready\r\n")
    for line in sys.stdin:
        try:
            send(encode(run(client, json.loads(line))))
        except RedisError as error:
            # redis-py turns READONLY into a ConnectionError with this text.
            is_refused = isinstance(error, MasterNotFoundError) or "previous master is now a slave" in str(error)
            send(b"-READONLY\r\n" if is_refused else b"-UNCERTAIN\r\n")


main()
