"""RQ and rq-scheduler: jobs now, later and several times. argv is the port; a worker and a scheduler are running."""

import sys
import time
from datetime import datetime, timedelta, timezone

from redis import Redis
from rq import Queue, Retry
from rq_scheduler import Scheduler

from checks import PATIENCE, check, until


def add(one, other):
    return one + other


def stamp(name):
    """Leaves a note with the time, for jobs that run later."""
    from rq import get_current_job

    get_current_job().connection.rpush(f"ran:{name}", time.time())


def fail_twice(name):
    from rq import get_current_job

    if get_current_job().connection.incr(f"tries:{name}") <= 2:
        raise OSError("not yet")
    return "at last"


def result(job):
    until(lambda: job.get_status(refresh=True) in ("finished", "failed"), f"the end of {job.description}")
    return job.return_value()


def jobs_run(queue):
    jobs = [queue.enqueue(add, n, n) for n in range(10)]
    last = queue.enqueue(add, "all ", "done", depends_on=jobs)
    check(result(last), "all done", "a job that waits for others")
    check([job.return_value() for job in jobs], [2 * n for n in range(10)], "results")
    retried = queue.enqueue(fail_twice, "a", retry=Retry(max=3))
    check(result(retried), "at last", "a job that fails twice")
    hopeless = queue.enqueue(add, 1, "x")
    check(result(hopeless), None, "a job that fails")
    assert "TypeError" in hopeless.latest_result().exc_string, "its error"
    check(queue.failed_job_registry.get_job_ids(), [hopeless.id], "failed jobs")


def scheduled_jobs_run(r):
    scheduler = Scheduler(connection=r)
    began = time.time()
    scheduler.enqueue_in(timedelta(seconds=2), stamp, "soon")
    scheduler.schedule(datetime.now(timezone.utc), stamp, args=["often"], interval=1, repeat=2)
    nightly = scheduler.cron("0 3 * * *", stamp, args=["nightly"])
    never = scheduler.enqueue_at(datetime(2100, 1, 1), stamp, "never")
    scheduler.cancel(never)
    until(lambda: r.llen("ran:soon") == 1 and r.llen("ran:often") == 2, "the scheduled jobs")
    # The scheduler counts whole seconds.
    assert float(r.lindex("ran:soon", 0)) - began > 1, "a job runs too early"
    check([job.id for job in scheduler.get_jobs()], [nightly.id], "jobs that are still scheduled")
    check([r.llen("ran:nightly"), r.llen("ran:never")], [0, 0], "jobs that must not run yet")


def main():
    r = Redis(port=int(sys.argv[1]), socket_timeout=PATIENCE)
    jobs_run(Queue(connection=r))
    scheduled_jobs_run(r)
    print("all is well")


if __name__ == "__main__":
    # The worker imports the functions from this module.
    import scheduled_jobs

    scheduled_jobs.main()
