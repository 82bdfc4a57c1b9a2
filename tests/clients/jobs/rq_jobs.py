"""Functions for an RQ worker, and as a program their producer; see queues.py."""

from common import URL, note, produce
from redis import Redis
from rq import Queue, get_current_job


def double(number):
    note(number)
    return 2 * number


def fail_once():
    if get_current_job().retries_left:
        raise ValueError("planned")
    return "second attempt"


def fail():
    raise ValueError("planned")


def result_of(job):
    while not (result := job.latest_result(timeout=1)):
        pass
    return result.return_value


if __name__ == "__main__":
    queue = Queue(connection=Redis.from_url(URL))
    produce(lambda number: queue.enqueue("rq_jobs.double", number), result_of)
