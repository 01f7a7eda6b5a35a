"""The settings and the job of an RQ worker. As a program, it keeps adding jobs."""

import os
import time
from pathlib import Path

from redis import RedisError, Sentinel
from rq import Queue

JOB_SECS, PERIOD_SECS = (0, 0.5) if os.environ.get("DOVETAIL_INSTANT_JOBS") else (1, 2)

addresses = (address.split(":") for address in os.environ["SENTINELS"].split())
SENTINEL = {"INSTANCES": [(host, int(port)) for host, port in addresses], "MASTER_NAME": "mymaster"}


def job():
    # The worker's connections are idle meanwhile, so it can miss a whole failover.
    time.sleep(JOB_SECS)
    Path("rq.done").touch()


if __name__ == "__main__":
    queue = Queue(connection=Sentinel(SENTINEL["INSTANCES"]).master_for("mymaster"))
    while True:
        try:
            queue.enqueue("rq_jobs.job")
        except RedisError as error:
            print(error)
        time.sleep(PERIOD_SECS)
