"""The settings and the job of an RQ worker. As a program, it adds a job every two seconds."""

import os
import time
from pathlib import Path

from redis import RedisError, Sentinel
from rq import Queue

addresses = (address.split(":") for address in os.environ["SENTINELS"].split())
SENTINEL = {"INSTANCES": [(host, int(port)) for host, port in addresses], "MASTER_NAME": "mymaster"}


def job():
    # The worker's connections are idle meanwhile, so it can miss a whole failover.
    time.sleep(1)
    Path("rq.done").touch()


if __name__ == "__main__":
    queue = Queue(connection=Sentinel(SENTINEL["INSTANCES"]).master_for("mymaster"))
    while True:
        try:
            queue.enqueue("rq_jobs.job")
        except RedisError as error:
            print(error)
        time.sleep(2)
