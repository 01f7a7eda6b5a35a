#!/usr/bin/env bash
# Pathway 0.33.0. Needs python3 with venv.
#
# Two ordinary Debezium events insert rows into a table whose column `note` is declared as `str | None`. One has a
# string in that column, and the other has null. The broker is the mock cluster of librdkafka.
#
# Seen: `pw.io.debezium.read` delivers only the row with the string. For the other, it logs `failed to create a field
# "note" with type Any from json payload: null`, and the pipeline goes on without the row.
# Expected by most: a null in an optional column becomes None.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install -q uv
"$dir/venv/bin/uv" pip install -q --python "$dir/venv/bin/python" pathway==0.33.0 opentelemetry-sdk==1.39.1 confluent-kafka==2.16.2
timeout 300 "$dir/venv/bin/python" - <<'END'
import json, os
import pathway as pw
from confluent_kafka import Producer

producer = Producer({"test.mock.num.brokers": 1})
[broker] = producer.list_topics(timeout=60).brokers.values()
for row in {"number": 1, "note": None}, {"number": 2, "note": "text"}:
    event = {"payload": {"op": "c", "before": None, "after": row}}
    producer.produce("rows", json.dumps(event), json.dumps({"payload": {"number": row["number"]}}), partition=0)
producer.flush(60)


class Row(pw.Schema):
    number: int = pw.column_definition(primary_key=True)
    note: str | None


rows = []


def end(time):
    if any(row["note"] == "text" for row in rows):
        print("rows:", rows, flush=True)
        os._exit(0 if len(rows) == 1 else 1)


kafka = {"bootstrap.servers": f"{broker.host}:{broker.port}", "group.id": "g", "auto.offset.reset": "earliest"}
table = pw.io.debezium.read(kafka, "rows", schema=Row)
pw.io.subscribe(table, lambda key, row, time, is_addition: rows.append(row), on_time_end=end)
pw.run(monitoring_level=pw.MonitoringLevel.NONE)
END
