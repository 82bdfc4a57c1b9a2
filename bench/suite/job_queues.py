"""Job queues and their commands on one node and three, against one Redis.

Redis has `appendfsync always`, and Coracle its default settings. A library has one producer and one
worker, with two processes for Celery. A job counts when the producer has its result. About 25
minutes. `cargo xtask test environment` installs Celery and BullMQ.
"""

import os
import shutil
import sys
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial

from harness import launcher, options, programs, scripts
from harness.launcher import Cluster
from harness.loads import benchmark
from harness.options import Missing, Option, fail, size, skip
from harness.programs import REDIS, ROOT, TARGET, attempt, need, output
from harness.turns import Sample, Turn, compare

ADD_JOB = ("EVAL", scripts.ADD_JOB, "3", "ids", "waiting", "events", "x" * 200)
# For `redis-benchmark`: a title, the requests of a first turn, the options and the command.
LOADS: dict[str, tuple[str, int, str, tuple[str, ...]]] = {
    "script-alone": ("a script on four keys, one client", 400, "-c 1", ADD_JOB),
    "script": ("the same script, 50 clients", 4000, "", ADD_JOB),
    "set-p16": ("SET, 16 in a pipeline", 80_000, "-P 16 -t set", ()),
    "mset10": ("MSET of 10 keys", 6000, "-t mset", ()),
}
PARTS = [*LOADS, "celery", "sidekiq", "bullmq"]
OLD = Option("old", "", "another build of coracle to measure beside it, or its folder")
DATABASES = Option("databases", "0", "the databases to measure, of 0 and 100")
ROUNDS = options.rounds(10)
SECONDS = Option("seconds-each", 4.0, "length of a turn", quick=0.1, least=0.1)
PYTHON = Option("python", "", "a Python with Celery; by default that of the client tests")
NODE_PATH = Option("node-path", "", "a folder with BullMQ; by default that of the client tests")
LIBRARIES = {"celery": "Celery", "sidekiq": "Sidekiq", "rq": "RQ", "bullmq": "BullMQ"}


@dataclass(frozen=True)
class Place:
    """Where clients connect. `node` is an index of the cluster's servers."""

    cluster: Cluster
    database: int = 0
    node: int = 0

    def flush(self) -> None:
        if (reply := self.cluster.servers[self.node].call("FLUSHALL")) != "OK":
            fail(f"FLUSHALL has failed: {reply}")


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


def command_turn(place: Place, part: str) -> Turn:
    """A first turn warms the server up, and tells how many requests fill the others."""
    _, requests, flags, command = LOADS[part]
    flags += f" -r 100000 --dbnum {place.database}"

    def turn(count: int) -> Sample:
        place.flush()
        return benchmark(place.cluster, count, flags, *command, node=place.node)

    return partial(turn, max(requests, int(turn(requests)["rate"] * SECONDS.value)))


def job_rate(place: Place, library: str, in_flight: str) -> Sample:
    place.flush()
    server = place.cluster.servers[place.node]
    env = {"NODE_PATH": node_path(), "QUEUE_IN_FLIGHT": in_flight, "PYTHONDONTWRITEBYTECODE": "1"}
    url = f"redis://{server.endpoint}/{place.database}"
    words = [python(), ROOT / "tests/clients/queues.py", library, url, SECONDS.value]
    return {"jobs_per_s": float(output(words, env=os.environ | env))}


def compare_library(part: str, places: dict[str, Place], rounds: int) -> None:
    # BullMQ's worker does 50 jobs at once. While it has fewer and more are waiting, it takes them
    # one by one, so only with a backlog do its scripts share commits.
    usual = ["50", "500"] if part == "bullmq" else ["50"]
    for count in os.environ.get("QUEUE_IN_FLIGHT", "").split() or size(usual, ["2"]):
        library = LIBRARIES[part]
        sides = {side: partial(job_rate, it, library, count) for side, it in places.items()}
        compare(f"{library}, {count} jobs in flight", sides, rounds, "jobs_per_s")


def start(stack: ExitStack) -> dict[str, Place]:
    """The first node leads. A leader follows its clients, so only a pinned one has a follower."""
    redis = stack.enter_context(launcher.redis())
    places = {f"Redis {redis.first.info()['redis_version']}": Place(redis)}
    for count, name in [(1, "one node"), (3, "three nodes")]:
        cluster = stack.enter_context(launcher.coracle(count))
        cluster.until_colocated()
        places[f"{name}, database 100"] = Place(cluster, 100)
        places[f"{name}, database 0"] = Place(cluster)
        if count > 1:
            pinned = stack.enter_context(launcher.coracle(count, ["raft.leaders = [1]"]))
            places[f"{name}, database 0, a follower"] = Place(pinned, node=1)
        if OLD.value:
            program = programs.coracle_in(OLD.value)
            old = stack.enter_context(launcher.coracle(count, program=program))
            old.until_colocated()
            for database in 100, 0:
                places[f"{name}, database {database}, other build"] = Place(old, database)
    launcher.settle()
    wanted = DATABASES.value.split(",")
    return {
        name: it for name, it in places.items() if it.cluster is redis or str(it.database) in wanted
    }


def can_run(part: str) -> bool:
    """The tests install every library but Sidekiq."""
    if part in LOADS:
        programs.need_redis_tools()
    elif part == "sidekiq" and not shutil.which("sidekiq"):
        skip("Sidekiq is missing: install ruby-sidekiq")
        return False
    else:
        need_library(part)
    return True


def main(parts: list[str]) -> None:
    parts = list(filter(can_run, parts))
    with ExitStack() as stack:
        places = start(stack)
        for part in parts:
            if part in LOADS:
                sides = {side: command_turn(it, part) for side, it in places.items()}
                compare(LOADS[part][0], sides, ROUNDS.value)
            else:
                compare_library(part, places, ROUNDS.value)
