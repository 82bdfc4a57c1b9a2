"""Jobs per second of Celery and BullMQ: one node and three, against Redis.

Redis has `appendfsync always`, and Coracle its default settings. A library has one producer and one
worker, with two processes for Celery. A job counts when the producer has its result. About four
minutes. `cargo xtask test environment` installs the libraries.
"""

import os
import shutil
import sys
from functools import partial

from harness import launcher, options
from harness.launcher import Cluster
from harness.options import Missing, Option, Run, fail, size
from harness.programs import REDIS, ROOT, TARGET, attempt, need, output
from harness.turns import Sample, compare

PARTS = ["celery", "bullmq"]
ROUNDS = options.rounds(3)
SECONDS = Option("seconds-each", 4.0, "length of a turn", quick=0.1, least=0.1)
PYTHON = Option("python", "", "a Python with Celery; by default that of the client tests")
NODE_PATH = Option("node-path", "", "a folder with BullMQ; by default that of the client tests")
LIBRARIES = {"celery": "Celery", "sidekiq": "Sidekiq", "rq": "RQ", "bullmq": "BullMQ"}


def python() -> str:
    return PYTHON.value or shutil.which(TARGET / "venv/bin/python") or sys.executable


def node_path() -> str:
    return os.path.abspath(NODE_PATH.value or TARGET / "node-clients/node_modules")


def need_library(part: str) -> None:
    need(REDIS.value, "install redis-server, or set REDIS")
    need(python(), "correct PYTHON")
    advice = "run `cargo xtask test environment`"
    if part == "sidekiq":
        need("sidekiq", "install ruby-sidekiq")
    elif part == "bullmq":
        need("node", "install Node.js")
        if not os.path.isdir(f"{node_path()}/bullmq"):
            raise Missing(f"BullMQ is missing: {advice}, or set NODE_PATH")
    elif attempt([python(), "-B", "-c", f"import {part}"]) is None:
        raise Missing(f"{LIBRARIES[part]} is missing: {advice}, or set PYTHON")


def job_rate(cluster: Cluster, library: str, in_flight: str) -> Sample:
    if (reply := cluster.first.call("FLUSHALL")) != "OK":
        fail(f"FLUSHALL has failed: {reply}")
    env = {"NODE_PATH": node_path(), "QUEUE_IN_FLIGHT": in_flight, "PYTHONDONTWRITEBYTECODE": "1"}
    words = [python(), ROOT / "tests/clients/queues.py", library, cluster.first.port, SECONDS.value]
    return {"jobs_per_s": float(output(words, env=os.environ | env))}


def compare_library(part: str, clusters: dict[str, Cluster], rounds: int) -> None:
    counts = [os.environ.get("QUEUE_IN_FLIGHT", size("50", "2"))]
    if part == "bullmq" and not Run.is_quick:
        # Its worker does 50 jobs at once. While it has fewer and more are waiting, it takes them
        # one by one, so only with a backlog do its scripts share commits.
        counts.append("500")
    for count in counts:
        library = LIBRARIES[part]
        sides = {side: partial(job_rate, it, library, count) for side, it in clusters.items()}
        compare(f"{library}, {count} jobs in flight", sides, rounds, "jobs_per_s")


def main(parts: list[str]) -> None:
    for part in parts:
        need_library(part)
    with launcher.redis() as redis, launcher.coracle(1) as one, launcher.coracle(3) as three:
        launcher.settle()
        version = redis.first.info()["redis_version"]
        clusters = {f"Redis {version}": redis, "one node": one, "three nodes": three}
        for part in parts:
            compare_library(part, clusters, ROUNDS.value)
