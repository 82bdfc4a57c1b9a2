"""Celery and RQ with default settings. Workers and producers use different nodes."""

import os
import sys
import tempfile
import time
from datetime import timedelta

import queues
import redis
import rq
import rq.command
from cases import PLAIN_PORTS, case, equal, raises, run, true, wait_until
from celery import chord

os.environ["QUEUE_URL"] = f"redis://127.0.0.1:{PLAIN_PORTS[0]}/0"
sys.path.append(str(queues.JOBS))
import celery_jobs  # noqa: E402

PATIENCE = queues.PATIENCE
scratch = tempfile.TemporaryDirectory()
workers = [queues.start(name, "worker", PLAIN_PORTS[-1], scratch.name) for name in ("Celery", "RQ")]
rq_queue = rq.Queue(connection=redis.Redis("127.0.0.1", PLAIN_PORTS[0]))


@case("Celery returns results and exceptions")
def _():
    jobs = [celery_jobs.double.delay(number) for number in range(20)]
    equal([job.get(PATIENCE) for job in jobs], list(range(0, 40, 2)))
    raises(ValueError, lambda: celery_jobs.fail.delay().get(PATIENCE), "planned")


@case("Celery delays and retries")
def _():
    began = time.time()
    equal(celery_jobs.double.apply_async([4], countdown=0.5).get(PATIENCE), 8)
    true(time.time() - began >= 0.5, "the job ran early")
    equal(celery_jobs.fail_once.delay().get(PATIENCE), 1)


@case("Celery joins a chord")
def _():
    parts = [celery_jobs.double.s(number) for number in range(5)]
    equal(chord(parts)(celery_jobs.total.s()).get(PATIENCE), 20)


@case("Celery reaches its worker by broadcast")
def _():
    replies = celery_jobs.app.control.ping(timeout=PATIENCE, limit=1)
    equal([list(reply.values()) for reply in replies], [[{"ok": "pong"}]])


def rq_result(job):
    wait_until("a result of RQ", lambda: job.get_status() == "finished")
    return job.return_value(refresh=True)


@case("RQ returns results, and keeps failed jobs")
def _():
    failing = rq_queue.enqueue("rq_jobs.fail")
    jobs = [rq_queue.enqueue("rq_jobs.double", number) for number in range(5)]
    equal([rq_result(job) for job in jobs], [0, 2, 4, 6, 8])
    true(failing.id in rq_queue.failed_job_registry, "the failed job is registered")
    true("planned" in failing.latest_result(timeout=PATIENCE).exc_string, "its exception is kept")


@case("RQ schedules, retries and follows dependencies")
def _():
    first = rq_queue.enqueue_in(timedelta(seconds=1), "rq_jobs.double", 1)
    second = rq_queue.enqueue("rq_jobs.fail_once", depends_on=first, retry=rq.Retry(max=1))
    equal(rq_result(second), "second attempt")
    equal(first.return_value(refresh=True), 2)


@case("RQ stops its worker by a message")
def _():
    (worker,) = rq.Worker.all(queue=rq_queue)
    rq.command.send_shutdown_command(rq_queue.connection, worker.name)
    equal(workers[1].child.wait(PATIENCE), 0, "exit status")


@case("the worker of Celery still runs")
def _():
    workers[0].check_running()


run("queues")
