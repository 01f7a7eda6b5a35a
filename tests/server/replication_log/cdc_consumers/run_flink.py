"""Runs the SQL in `GUIDE` on the whole history of the topic, whenever that has grown.

The package of Flink has no connector for Kafka. So each record becomes a line of a file, and a tombstone an empty line.
"""

import os
import re
import sys

from confluent_kafka import Consumer
from pyflink.common import RowKind
from pyflink.table import EnvironmentSettings, TableEnvironment

# Otherwise, Flink starts a server for functions in Python, which needs Apache Beam.
os.environ["_python_worker_execution_mode"] = "process"
flink = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())
flink.get_config().set("parallelism.default", "1")
setting, definition, _ = GUIDE.split(";")
flink.get_config().set(*re.findall("'(.*?)'", setting))
before_connector, _ = definition.split("'connector' = 'kafka'")
flink.execute_sql(f"{before_connector} 'connector' = 'filesystem', 'path' = '{os.path.abspath('topic')}')")


def read_table():
    counts.clear()
    result = flink.execute_sql("SELECT * FROM shop")
    columns = result.get_table_schema().get_field_names()
    with result.collect() as changes:
        for change in changes:
            count_row(dict(zip(columns, change)), change.get_row_kind() in (RowKind.INSERT, RowKind.UPDATE_AFTER))
    commit_rows()


consumer = Consumer({"bootstrap.servers": sys.argv[1], "group.id": sys.argv[2] + ".flink", "auto.offset.reset": "earliest"})
consumer.subscribe([sys.argv[2]])
while True:
    if messages := [message for message in consumer.consume(100_000, timeout=1) if not message.error()]:
        with open("topic", "ab") as file:
            file.writelines((message.value() or b"") + b"\n" for message in messages)
        read_table()
