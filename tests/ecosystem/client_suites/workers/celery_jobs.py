"""The settings and the job of a Celery worker. As a program, it adds two jobs a second."""

import os
import time
from pathlib import Path

from celery import Celery
from kombu.exceptions import OperationalError
from redis import RedisError

broker = ";".join(f"sentinel://{address}" for address in os.environ["SENTINELS"].split())
app = Celery(broker=broker, broker_transport_options={"master_name": "mymaster"})


@app.task(name="job")
def job():
    Path("celery.done").touch()


if __name__ == "__main__":
    while True:
        try:
            job.delay()
        except (OperationalError, RedisError) as error:
            print(error)
        time.sleep(0.5)
