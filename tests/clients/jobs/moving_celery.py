"""A task for a Celery worker, and as a program its producer; see moving/jobs.py."""

import itertools
import os
import threading
import time

from celery import Celery
from common import URL, note

IS_ON_SOURCE = "QUEUE_ON_SOURCE" in os.environ

app = Celery("moving_celery", broker=URL, backend=URL)
app.conf.task_acks_late = True
# By default, the jobs of a dead worker wait for an hour.
app.conf.broker_transport_options = {
    "visibility_timeout": 3600 if IS_ON_SOURCE else 2,
    "unacked_mutex_expire": 2,
    "unacked_restore_interval": 1,
    "unacked_restore_throttle": 1,
}


@app.task(name="work")
def work(number):
    if IS_ON_SOURCE and number == 0:
        threading.Event().wait()
    note(number)
    return number


if __name__ == "__main__":
    for number in itertools.count():
        options = {1: {"countdown": 1.5}, 2: {"queue": "later"}}.get(number % 5, {})
        work.apply_async([number], task_id=f"job-{number}", **options)
        print(number, flush=True)
        time.sleep(0.1)
