"""Tasks for a Celery worker, and as a program their producer; see queues.py."""

import hashlib
import os
import random

from celery import Celery
from common import URL, note, produce

app = Celery("celery_jobs", broker=URL, backend=URL)


@app.task(name="double")
def double(number):
    note(number)
    return 2 * number


@app.task(name="total")
def total(numbers):
    return sum(numbers)


@app.task(name="text")
def text(seed, length):
    return random.Random(seed).randbytes(length // 2).hex()


@app.task(name="digest")
def digest(texts):
    return hashlib.sha256("".join(texts).encode()).hexdigest()


@app.task(name="fail_once", bind=True)
def fail_once(task):
    if task.request.retries == 0:
        raise task.retry(countdown=0.1)
    return task.request.retries


@app.task(name="fail")
def fail():
    raise ValueError("planned")


if __name__ == "__main__":
    produce(double.delay, lambda job: job.get())
    # The destructors of results would connect again while Python shuts down.
    os._exit(0)
