"""What job queues need: hot scripts, four libraries, waiting clients, and forwarded writes.

Clients use the plain ports of three nodes with 64 shards. The libraries run as in `job-queues`;
Sidekiq is Debian's ruby-sidekiq. `forwarded` needs OLD. About seven minutes.
"""

import os
import resource
import sys
from contextlib import ExitStack

from harness import launcher, options
from harness.launcher import Cluster
from harness.loads import CLOSED, SINGLE, Load
from harness.options import Missing, Option, pause, size, skip
from harness.programs import PIPES, REDIS, ROOT, finish, output, running
from harness.turns import compare, table

from . import job_queues
from .builds import OLD, other_build

PARTS = ["script", "overload", *job_queues.LIBRARIES, "wake", "idle", "forwarded"]
ROUNDS = options.rounds(3)
LEADERS = options.leaders("")
IDLE = Option("idle", 10_000, "clients that wait in `idle`", quick=30)
MORE_OPTIONS = [job_queues.SECONDS, job_queues.PYTHON, job_queues.NODE_PATH, REDIS]
WAITERS = [sys.executable, ROOT / "bench/waiters.py"]
HOT = SINGLE.but(keys=1, value_size=16, warmup=1, plain=(0, 1, 2))
SCRIPT = HOT.but("--command eval")


def overload(cluster: Cluster) -> None:
    crowd = SCRIPT.but(connections=size(600, 60), seconds=5)
    sides = {"50 clients": SCRIPT.on(cluster), f"{crowd.connections} clients": crowd.on(cluster)}
    compare("a script on one key", sides, ROUNDS.value, "rate")
    with ExitStack() as stack:
        for _ in range(size(len(os.sched_getaffinity(0)), 1)):
            stack.enter_context(running([sys.executable, "-c", "while True: pass"]))
        compare("the same beside a busy loop for each CPU", sides, ROUNDS.value, "rate")


def library(cluster: Cluster, part: str) -> None:
    try:
        job_queues.need_library(part)
    except Missing as missing:
        return skip(str(missing))
    with launcher.redis() as redis:
        places = {"Redis": job_queues.Place(redis), "three nodes": job_queues.Place(cluster)}
        job_queues.compare_library(part, places, ROUNDS.value)


def wake(cluster: Cluster) -> None:
    times = output([*WAITERS, "wake", *(it.port for it in cluster.servers)]).split()
    sides = zip(["SET", "from LPUSH to the reply of BLPOP"], times, strict=True)
    print(
        table("one client", {side: [{"p50_ms": float(ms)}] for side, ms in sides}, "p50_ms", "SET")
    )


def idle(cluster: Cluster) -> None:
    def show(title: str) -> None:
        print(
            f"{title:48}", *(f"{it:5.1f}" for it in cluster.cpu_percents(5)), "% of a CPU per node"
        )

    show("no clients")
    ports = [it.port for it in cluster.servers]
    for verb in ["BLPOP", "SUBSCRIBE"]:
        for names in [10, IDLE.value]:
            with running([*WAITERS, "idle", verb, IDLE.value, names, *ports], **PIPES) as clients:
                if clients.stdout and clients.stdout.readline():
                    pause(2)
                    show(f"{IDLE.value:,} clients in {verb}, on {names:,} names")
                finish(clients)


def forwarded() -> None:
    """Node 1 leads all shards, so node 2 forwards every write."""
    if (old := other_build(OLD.value)) is None:
        return skip("forwarded writes need OLD, an earlier build")
    settings = launcher.layout(64, "1")
    with launcher.coracle(3, settings, old) as before, launcher.coracle(3, settings) as now:
        loads: dict[str, Load] = {"50 connections x 1": SINGLE, "256 in flight": CLOSED}
        for title, shape in loads.items():
            load = shape.but("--fail-on-error", value_size=16, warmup=1, seconds=1, plain=(1,))
            sides = {"before": load.on(before), "now": load.on(now)}
            compare(f"forwarded SET, {title}", sides, 2 * ROUNDS.value, "rate")


def run(cluster: Cluster, part: str) -> None:
    if part == "script":
        sides = {"INCR": HOT.but("--command incr").on(cluster), "a script": SCRIPT.on(cluster)}
        compare("50 clients on one key", sides, ROUNDS.value, "rate")
    elif part in job_queues.LIBRARIES:
        library(cluster, part)
    else:
        {"overload": overload, "wake": wake, "idle": idle}[part](cluster)


def main(parts: list[str]) -> None:
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    if shared := [part for part in parts if part != "forwarded"]:
        with launcher.coracle(3, launcher.layout(64, LEADERS.value)) as cluster:
            for part in shared:
                run(cluster, part)
    if "forwarded" in parts:
        forwarded()
