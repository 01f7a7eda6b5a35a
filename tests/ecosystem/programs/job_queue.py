"""Celery: tasks, chains, chords, delays and retries. argv is the port; a worker runs `job_queue.app`."""

import sys
import time

from celery import Celery, chain, chord, group

from checks import PATIENCE, check, connect

# The addresses of the broker and of the results are in the environment, for this program and the worker.
app = Celery("job_queue")
app.conf.update(task_track_started=True, broker_connection_retry_on_startup=True)


@app.task(name="add")
def add(one, other):
    return one + other


@app.task(name="total")
def total(numbers):
    return sum(numbers)


@app.task(name="due")
def due():
    return time.time()


@app.task(name="fails_twice", bind=True, max_retries=5)
def fails_twice(self):
    if self.request.retries < 2:
        raise self.retry(countdown=0.01)
    return self.request.retries


@app.task(name="divide")
def divide(one, other):
    return one // other


def result(job):
    return job.get(timeout=2 * PATIENCE)


def main():
    check(result(add.delay(2, 3)), 5, "a task")
    check(result(chain(add.s(1, 2), add.s(10), add.s(100))()), 113, "a chain")
    check(result(group(add.s(n, n) for n in range(50))()), [2 * n for n in range(50)], "a group")
    check(result(chord(add.s(n, 1) for n in range(30))(total.s())), 465, "a chord")
    check(result(fails_twice.delay()), 2, "retries")
    began = time.time()
    waited = result(due.apply_async(countdown=1)) - began
    assert waited > 0.9, f"a task with a delay of 1 s runs after {waited} s"
    try:
        result(divide.delay(1, 0))
        raise AssertionError("a division by zero")
    except ZeroDivisionError:
        pass
    workers = app.control.inspect(timeout=PATIENCE, limit=1).stats()
    check(len(workers), 1, "workers that answer")
    ((name, stats),) = workers.items()
    check(stats["total"]["add"], 1 + 3 + 50 + 30, f"tasks that {name} has run")
    r = connect(int(sys.argv[1]))
    check(r.llen("celery"), 0, "tasks left in the queue")
    assert int(r.info("commandstats")["cmdstat_brpop"]["calls"]) > 0, "the worker does not use the server"
    print("all is well")


if __name__ == "__main__":
    main()
