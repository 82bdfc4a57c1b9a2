"""Libraries with data of production size, each beside a producer and a worker that keep running.

It starts nodes of CORACLE_BINARY, unless --server names servers without queued jobs.
Libraries have their default settings, apart from redis-py's timeout in the large operations.
Its five seconds would make them tests of the machine's speed.
"""

import argparse
import importlib
import os
import subprocess
import sys
import tempfile
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import TypeVar

import queues
import redis
import rq
from cases import case, equal, run, true
from celery import chord

sys.path += [str(queues.JOBS), str(Path(__file__).resolve().parents[2] / "bench")]
from harness import launcher, scripts  # noqa: E402

T = TypeVar("T")
# Takes the size, and returns the seconds of the large operation.
Scenario = Callable[[int], float]

BATCH = 1000
PAUSE_SECONDS = 0.02
JOBS_PER_ROUND = 2
# The time limit of a large command.
COMMAND_SECONDS = 60
SCENARIO_SECONDS = 1200
CHORD_RESULT_BYTES = 100_000


def timed(operation: Callable[[], T]) -> tuple[T, float]:
    began = time.monotonic()
    return operation(), time.monotonic() - began


@contextmanager
def repeating(action: Callable[[], object]) -> Iterator[list[float]]:
    """Runs the action before, throughout and after the block. Yields its times, but the first."""
    stop, seconds = threading.Event(), []

    def repeat() -> None:
        while not stop.wait(PAUSE_SECONDS):
            seconds.append(timed(action)[1])
        seconds.append(timed(action)[1])

    action()
    with ThreadPoolExecutor(1) as pool:
        repeats = pool.submit(repeat)
        try:
            yield seconds
        finally:
            stop.set()
        repeats.result()


def connect() -> redis.Redis:
    return redis.Redis.from_url(os.environ["QUEUE_URL"], socket_timeout=COMMAND_SECONDS)


def count_stored(keys: list[str]) -> int:
    client = connect()
    return sum(client.exists(*keys[at : at + BATCH]) for at in range(0, len(keys), BATCH))


def bullmq(scenario: str, count: int) -> float:
    command = ["node", queues.JOBS / "bullmq_sizes.js", scenario, str(count)]
    result = subprocess.run(command, capture_output=True, text=True, timeout=SCENARIO_SECONDS)
    true(result.returncode == 0 and not result.stderr, result.stderr)
    return float(result.stdout)


def rq_key(job_id: str) -> str:
    return rq.job.Job.redis_job_namespace_prefix + job_id


def rq_fill(queue: rq.Queue, count: int) -> list[str]:
    """Copies one job, because RQ itself needs half a minute of CPU to make so many."""
    ids = [queue.enqueue("rq_jobs.double", 0).id, *(str(uuid.uuid4()) for _ in range(count - 1))]
    fields = queue.connection.hgetall(rq_key(ids[0]))
    for at in range(1, count, BATCH):
        batch, some = queue.connection.pipeline(transaction=False), ids[at : at + BATCH]
        for job_id in some:
            batch.hset(rq_key(job_id), mapping=fields)
        batch.rpush(queue.key, *some).execute()
    equal(queue.count, count, "queued jobs")
    return ids


def rq_empty(count: int) -> float:
    """Jobs keep arriving, and no worker takes them. Exactly those after some moment remain."""
    queue, other = (rq.Queue(os.environ["QUEUE_NAME"], connect()) for _ in range(2))
    ids = rq_fill(queue, count)
    with repeating(lambda: ids.append(other.enqueue("rq_jobs.double", 0).id)):
        removed, seconds = timed(queue.empty)
    true(count < removed < len(ids), f"{removed} of {len(ids)} jobs removed in {seconds:.1f} s")
    equal(queue.job_ids, ids[removed:], "remaining jobs")
    keys = [rq_key(it) for it in ids]
    equal(count_stored(keys[:removed]), 0, "removed jobs that are stored")
    equal(count_stored(keys[removed:]), len(ids) - removed, "remaining jobs that are stored")
    return seconds


def celery_jobs() -> ModuleType:
    """It reads QUEUE_URL when it is imported."""
    return importlib.import_module("celery_jobs")


def celery_result(length: int) -> float:
    tasks = celery_jobs()
    job = tasks.text.delay(0, length)
    got, seconds = timed(lambda: job.get(queues.PATIENCE))
    true(got == tasks.text(0, length), "the published result is wrong")
    true(tasks.app.AsyncResult(job.id).get(queues.PATIENCE) == got, "the stored result is wrong")
    return seconds


def celery_chord(count: int) -> float:
    """The callback is immutable: a message with all results would be too long for an element."""
    tasks = celery_jobs()
    texts = [tasks.text(seed, CHORD_RESULT_BYTES) for seed in range(count)]
    header = chord(tasks.text.s(seed, CHORD_RESULT_BYTES) for seed in range(count))
    began = time.monotonic()
    job = header(tasks.digest.si([]))
    equal(job.get(queues.PATIENCE), tasks.digest([]), "digest")
    true(job.parent.get(queues.PATIENCE) == texts, "the results of the header are wrong")
    return time.monotonic() - began


def pipeline(count: int) -> float:
    client = connect()
    values = {f"{os.environ['QUEUE_NAME']}:{n}": os.urandom(1000) for n in range(count)}
    writes, reads = client.pipeline(), client.pipeline()
    for key, value in values.items():
        writes.set(key, value)
        reads.get(key)
    replies, seconds = timed(writes.execute)
    equal(replies, [True] * count, "replies")
    equal(reads.execute(), list(values.values()), "values")
    return seconds


def script(make: Callable[[str, int], scripts.Script], count: int) -> float:
    client, made = connect(), make(os.environ["QUEUE_NAME"], count)
    for at in range(0, len(made.fill), BATCH):
        batch = client.pipeline(transaction=False)
        for command in made.fill[at : at + BATCH]:
            batch.execute_command(*command)
        batch.execute()
    result, seconds = timed(lambda: client.execute_command(*made.call))
    equal(result, made.result, "result")
    return seconds


def popping_script(count: int) -> float:
    seconds = script(scripts.popping, count)
    equal(connect().llen(os.environ["QUEUE_NAME"]), 0, "remaining jobs")
    return seconds


# The library of the producer and the worker, the size, and the scenario.
SCENARIOS: dict[str, tuple[str, int, Scenario]] = {
    "bullmq-clean": ("BullMQ", 50_000, partial(bullmq, "clean")),
    "bullmq-remove-on-complete": ("BullMQ", 50_000, partial(bullmq, "remove-on-complete")),
    "bullmq-drain": ("BullMQ", 50_000, partial(bullmq, "drain")),
    "bullmq-drain-chain": ("BullMQ", 60, partial(bullmq, "drain-chain")),
    "bullmq-obliterate": ("BullMQ", 50_000, partial(bullmq, "obliterate")),
    "bullmq-flow": ("BullMQ", 10_000, partial(bullmq, "flow")),
    "rq-empty": ("RQ", 60_000, rq_empty),
    # Their list is just too long for a node without the replica to fetch with the key.
    "rq-empty-short": ("RQ", 3000, rq_empty),
    "celery-result": ("Celery", 20_000_000, celery_result),
    "celery-chord": ("Celery", 200, celery_chord),
    "redis-py-pipeline": ("BullMQ", 10_000, pipeline),
    "script-listed": ("BullMQ", 100_000, partial(script, scripts.listed)),
    "script-chain": ("BullMQ", 20_000, partial(script, scripts.chain)),
    "script-popping": ("BullMQ", 20_000, popping_script),
}


def elections(urls: list[str]) -> int:
    return sum(redis.Redis.from_url(it).info().get("coracle_elections_won", 0) for it in urls)


def play(name: str, size: int, urls: list[str]) -> None:
    """With three servers, the scenario, the producer and the worker each use their own."""
    library, _, scenario = SCENARIOS[name]
    own, producer, worker = (urls * 3)[:3]
    os.environ.update(QUEUE_URL=own, QUEUE_NAME=f"sizes-{uuid.uuid4().hex[:8]}")
    began, won = time.monotonic(), elections(urls)
    with tempfile.TemporaryDirectory() as folder:
        queue = queues.Queue(library, producer, folder, worker)

        def run_jobs() -> None:
            queue.begin(JOBS_PER_ROUND)
            queue.finish()

        try:
            # `bullmq-remove-on-complete` needs some recent jobs to keep.
            for _ in range(10):
                run_jobs()
            with repeating(run_jobs) as waits:
                seconds = scenario(size)
            queue.check()
        finally:
            queue.stop()
    print(
        f"{name}: {seconds:.2f} s, and {time.monotonic() - began:.0f} s with filling and checks;"
        f" {queue.sent} other jobs waited up to {max(waits):.2f} s;"
        f" {elections(urls) - won} leader changes",
        flush=True,
    )


@contextmanager
def nodes(binary: str, are_five: bool) -> Iterator[list[str]]:
    """Yields their endpoints. Of five, the first lacks database 100, and a part of database 0."""
    count, cores = (5, 2) if are_five else (3, 1)
    with launcher.coracle(count, program=os.path.abspath(binary), cores=cores) as cluster:
        cluster.until_colocated()
        own = cluster.without_database_100() if are_five else cluster.first
        yield [own.endpoint, *(it.endpoint for it in cluster.servers if it is not own)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("names", nargs="*", metavar="NAME[=SIZE]", help=f"run only these: {' '.join(SCENARIOS)}")
    add("--scale", type=float, default=1, help="a factor for the default sizes")
    add("--server", action="append", metavar="HOST:PORT", help="may be given up to three times")
    add("--five-nodes", action="store_true", help="with two cores each, in place of three with one")
    add("--database", type=int, default=0, help="the database of all clients")
    given = parser.parse_intermixed_args()
    sizes = {}
    for name, _, size in (it.partition("=") for it in given.names or SCENARIOS):
        if name not in SCENARIOS or not (size or "0").isdecimal():
            parser.error(f"{name} is no scenario, or its size is no number")
        sizes[name] = max(1, int(size or SCENARIOS[name][1] * given.scale))
    with ExitStack() as stack:
        if not (endpoints := given.server):
            binary = os.environ.get("CORACLE_BINARY") or parser.error("set CORACLE_BINARY")
            endpoints = stack.enter_context(nodes(binary, given.five_nodes))
        urls = [f"redis://{it}/{given.database}" for it in endpoints]
        for name, size in sizes.items():
            case(f"{name}={size}")(partial(play, name, size, urls))
        try:
            run(f"sizes (servers: {len(urls)}, database {given.database})")
        except SystemExit as end:
            stack.close()
            # The destructors of Celery's results would connect again while Python shuts down.
            os._exit(int(bool(end.code)))


if __name__ == "__main__":
    main()
