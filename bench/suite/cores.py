"""Nodes with several cores against nodes with one, on the plain port.

`busiest_us` is the CPU time of the busiest thread for each operation. It bounds the rate on a
machine with a CPU for each thread. Where threads share CPUs, both figures understate the gain.
"""

from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

from harness import launcher, options, programs
from harness.launcher import Cluster
from harness.loads import SINGLE, Load
from harness.options import Option, fail
from harness.turns import Sample, Turn, compare

from suite import job_queues
from suite.job_queues import Place

ROUNDS = options.rounds(5)
NODES = Option("nodes", 1, "the nodes of each cluster")
CORES = Option("cores", "1,2,4,8", "the cores of a node, for each cluster", quick="1,2")
MORE_OPTIONS = [job_queues.SECONDS]

SMALL = SINGLE.but(value_size=64, keys=100_000, plain=(0,))
LOADS: dict[str, tuple[str, Load]] = {
    "get": ("GET", SMALL.but("--read-ratio 1")),
    "get-p16": ("GET, 16 in a pipeline", SMALL.but("--read-ratio 1", pipeline=16)),
    "set": ("SET", SMALL),
    "set-p16": ("SET, 16 in a pipeline", SMALL.but(pipeline=16)),
    "mixed-p16": ("SET and GET, 16 in a pipeline", SMALL.but("--read-ratio 0.5", pipeline=16)),
    "one-key-script": ("a script on one of many keys", SMALL.but("--command eval")),
}
PARTS = [*LOADS, "mset10", "script", "celery", "sidekiq", "bullmq"]


def thread_times(cluster: Cluster) -> Counter[Path]:
    """Nanoseconds of CPU time."""
    times: Counter[Path] = Counter()
    for server in cluster.servers:
        for file in Path(f"/proc/{server.process.pid}/task").glob("*/schedstat"):
            with suppress(OSError):
                times[file] = int(file.read_text().split()[0])
    return times


def with_busiest(cluster: Cluster, turn: Turn) -> Sample:
    before = thread_times(cluster)
    sample = turn()
    used = thread_times(cluster) - before
    return sample | {"busiest_us": sample["cpu_us"] * max(used.values()) / used.total()}


def compare_load(title: str, clusters: dict[str, Cluster], make: Callable[[Cluster], Turn]) -> None:
    sides = {side: partial(with_busiest, it, make(it)) for side, it in clusters.items()}
    compare(title, sides, ROUNDS.value, "rate cpu_us busiest_us")


def command_turn(part: str, cluster: Cluster) -> Turn:
    return job_queues.command_turn(Place(cluster), part)


def main(parts: list[str]) -> None:
    counts = [it.strip() for it in CORES.value.split(",")]
    if not all(it.isdecimal() and int(it) > 0 for it in counts):
        fail("--cores takes numbers such as 1,2,4")
    programs.need_redis_tools()
    # The leaders are where the clients would draw them after a while.
    start = partial(launcher.coracle, NODES.value, ["raft.leaders = [1]", 'pin = "off"'])
    with ExitStack() as stack:
        clusters = {f"cores: {it}": stack.enter_context(start(cores=int(it))) for it in counts}
        for cluster in clusters.values():
            SMALL.preload(cluster)
        launcher.settle()
        for part in parts:
            if part in LOADS:
                title, load = LOADS[part]
                compare_load(title, clusters, load.but(seconds=job_queues.SECONDS.value).on)
            elif part in job_queues.LOADS:
                compare_load(job_queues.LOADS[part][0], clusters, partial(command_turn, part))
            elif job_queues.can_run(part):
                places = {side: Place(it) for side, it in clusters.items()}
                job_queues.compare_library(part, places, ROUNDS.value)
