"""Keeps two SQLite tables in `copy.db` equal to a dataset, from its topic of change data capture.

    python3 cdc_to_sqlite.py localhost:9092 shop           # Kafka, with `pip install confluent-kafka`
    python3 cdc_to_sqlite.py nats://localhost:4222 shop    # NATS, with `pip install nats-py`

`keys` has a row for each key, and `elements` has a row for each field, member or list element. A string is a single element.
`docs/reference/cdc-records.md` specifies the records.
"""

import argparse
import asyncio
import base64
import json
import sqlite3
from typing import Any

# The number of a database, and the name of a key.
type Key = tuple[int, bytes]


def sortable_stream_id(stream_id: bytes) -> bytes:
    time, sequence = map(int, stream_id.split(b"-"))
    return b"%020d-%020d" % (time, sequence)


db = sqlite3.connect("copy.db")
db.executescript("""
    PRAGMA journal_mode = WAL;
    CREATE TABLE IF NOT EXISTS keys (db, key, type, expires_at, PRIMARY KEY (db, key));
    CREATE TABLE IF NOT EXISTS elements (db, key, id, value, expires_at, PRIMARY KEY (db, key, id));
""")
db.create_function("stream_id", 1, sortable_stream_id)


def apply(record_key: str | bytes, record_value: str | bytes | None) -> None:
    """Applies one record. Applying it a second time is harmless."""
    name = json.loads(record_key)["payload"]
    text = name["key"]
    key = name["db"], base64.b64decode(text.removeprefix("base64:")) if text.startswith("base64:") else text.encode()

    # Part 0 replaces the whole key.
    if name["part"] == 0:
        db.execute("DELETE FROM keys WHERE (db, key) = (?, ?)", key)
        db.execute("DELETE FROM elements WHERE (db, key) = (?, ?)", key)

    # A deletion has no `after`, and its tombstone has no value at all.
    after = json.loads(record_value)["payload"]["after"] if record_value else None
    if after is None:
        return

    expires_at = None if after["expires_at"] == -1 else after["expires_at"]
    db.execute("REPLACE INTO keys VALUES (?, ?, ?, ?)", (*key, after["type"], expires_at))

    is_json = after["format"] == "json"
    document = json.loads(after["value"]) if is_json else {"elements": after["value"], "encoding": after["format"]}
    apply_elements(key, after["type"], document)


def apply_elements(key: Key, key_type: str, document: dict[str, Any]) -> None:
    """Adds, replaces and removes the elements that a whole value or one of its parts names."""
    if "trimmed_before" in document:
        first = document["trimmed_before"].encode()
        db.execute("DELETE FROM elements WHERE (db, key) = (?, ?) AND stream_id(id) < stream_id(?)", (*key, first))

    def decode(text: str) -> bytes:
        return base64.b64decode(text) if document.get("encoding") == "base64" else text.encode()

    elements = document.get("elements")
    if isinstance(elements, str):
        elements = {0: elements}
    elif isinstance(elements, list):
        elements = dict.fromkeys(elements, "") if key_type == "set" else dict(enumerate(elements))

    for element_id, element in (elements or {}).items():
        row = (*key, b"%d" % element_id if isinstance(element_id, int) else decode(element_id))
        if element is None:
            db.execute("DELETE FROM elements WHERE (db, key, id) = (?, ?, ?)", row)
        else:
            value = repr([decode(text) for text in element]) if key_type == "stream" else decode(element)
            expires_at = document.get("elements_expire_at", {}).get(element_id)
            db.execute("REPLACE INTO elements VALUES (?, ?, ?, ?, ?)", (*row, value, expires_at))


def follow_kafka(address: str, topic: str) -> None:
    """Continues after the last record that an earlier run has committed."""
    from confluent_kafka import Consumer

    consumer = Consumer({
        "bootstrap.servers": address,
        "group.id": f"{topic}.sqlite",
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,  # Commit offsets only after SQLite has the records.
    })
    consumer.subscribe([topic])
    while True:
        messages = [message for message in consumer.consume(1000, timeout=0.2) if not message.error()]
        for message in messages:
            apply(message.key(), message.value())
        if messages:
            db.commit()
            consumer.commit()


async def follow_nats(address: str, topic: str) -> None:
    """Reads the whole stream each time it starts."""
    import nats

    stream = (await nats.connect(address)).jetstream()
    subscription = await stream.subscribe(f"{topic}.>", ordered_consumer=True)
    async for message in subscription.messages:
        apply(message.headers["Dovetail-Key"], message.data)
        if message.metadata.num_pending == 0:
            db.commit()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("address", help="HOST:PORT of Kafka, or nats://HOST:PORT")
    parser.add_argument("topic", help="the value of cdc-topic")
    args = parser.parse_args()

    if args.address.startswith(("nats://", "tls://")):
        asyncio.run(follow_nats(args.address, args.topic))
    else:
        follow_kafka(args.address, args.topic)


if __name__ == "__main__":
    main()
