"""Prints how many empty jobs a second one Celery worker finishes. benches/jobs/run gives the settings."""

import os
import signal
import time

from celery import Celery

JOBS = 1000

app = Celery(broker=os.environ["REDIS_URL"])
app.conf.task_default_queue = os.environ["QUEUE"]
app.conf.worker_redirect_stdouts = False
ends: list[float] = []


@app.task(name="empty")
def empty() -> None:
    ends.append(time.monotonic())
    if len(ends) == JOBS:
        print(round((JOBS - 1) / (ends[-1] - ends[0])), flush=True)
        os.kill(os.getpid(), signal.SIGTERM)


for _ in range(JOBS):
    empty.delay()
app.worker_main(["--quiet", "worker", "--pool=solo", "--without-mingle", "--without-gossip"])
