"""Real libraries follow the linked clocks."""

from datetime import timedelta

import limits
import pytest
from rq import Queue, Retry, Worker


class BurstWorker(Worker):
    def subscribe(self):
        """Takes no commands. With redis-py 8.2, RQ 3.1 can wait a minute for their thread to end, also on Redis."""


def work(queue):
    """Runs the jobs that are due, each in a forked child."""
    BurstWorker([queue], connection=queue.connection).work(burst=True, with_scheduler=True)


def test_rq_runs_a_scheduled_job_when_it_is_due_and_then_forgets_it(dovetail, dovetail_clock):
    queue = Queue(connection=dovetail.client())
    job = queue.enqueue_in(timedelta(hours=1), "math.sqrt", 49, result_ttl=600)

    dovetail_clock.advance(3599)
    work(queue)
    assert job.get_status() == "scheduled"

    dovetail_clock.advance(1)
    work(queue)
    assert job.return_value() == 7

    dovetail_clock.advance(601)
    assert queue.fetch_job(job.id) is None


def test_rq_retries_after_the_interval(dovetail, dovetail_clock, tmp_path):
    queue = Queue(connection=dovetail.client())
    job = queue.enqueue("os.rmdir", str(tmp_path / "late"), retry=Retry(max=1, interval=300))
    work(queue)
    (tmp_path / "late").mkdir()

    dovetail_clock.advance(299)
    work(queue)
    assert job.get_status() == "scheduled"

    dovetail_clock.advance(1)
    work(queue)
    assert job.get_status() == "finished"


@pytest.mark.parametrize("strategy", ["fixed-window", "moving-window", "sliding-window-counter"])
def test_a_rate_limit_ends_when_the_clock_has_advanced(strategy, dovetail, dovetail_clock):
    limiter = limits.strategies.STRATEGIES[strategy](limits.storage.storage_from_string(dovetail.url))
    limit = limits.parse("2 per hour")
    assert [limiter.hit(limit, "ann") for _ in range(3)] == [True, True, False]

    dovetail_clock.advance(timedelta(minutes=59))
    assert not limiter.hit(limit, "ann")

    dovetail_clock.advance(timedelta(minutes=62))
    assert [limiter.hit(limit, "ann") for _ in range(3)] == [True, True, False]
