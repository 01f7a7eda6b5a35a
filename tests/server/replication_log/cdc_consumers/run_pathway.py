"""Runs the pipeline in `GUIDE`, and follows its table."""

import functools
import queue
import threading

import pathway as pw

# Only the main thread can use SQLite, so Pathway's threads pass their calls to it.
calls = queue.Queue()


def run_with_subscriber(run=pw.run, **options):
    pw.io.subscribe(
        pipeline["shop"],
        on_change=lambda key, row, time, is_addition: calls.put(functools.partial(count_row, row, is_addition)),
        on_time_end=lambda time: calls.put(commit_rows),
    )
    threading.Thread(target=run, kwargs=options, daemon=True).start()
    while True:
        calls.get()()


pw.run = run_with_subscriber
pipeline = {"__name__": "__main__"}
exec(GUIDE, pipeline)
