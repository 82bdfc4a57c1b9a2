"""How fast `coracle import --follow` replays, how long its cut-over and the way back take.

The source is a Redis that syncs nothing, and the cluster has three nodes.
"""

import json
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial

from harness import launcher, options
from harness.launcher import HOST, Cluster, memory_mib
from harness.loads import benchmark, pipe, set_command
from harness.options import Option, fail, pause
from harness.programs import REDIS, RUN_SECONDS, coracle, need_redis_tools, output, running
from harness.turns import Sample, Turn, compare

ROUNDS = options.rounds(3)
WRITES = Option("writes", 500_000, "the `SET`s of a backlog, each on a new key", quick=2000)
KEYS = Option("keys", 1_000_000, "of the larger cut-over; the smaller has a tenth", 2000, least=10)
MORE_OPTIONS = [REDIS]
VALUE_BYTES = 100
# The source keeps a replica that does not read for a while.
SOURCE_FLAGS = "--repl-backlog-size 256mb --client-output-buffer-limit replica 0 0 0"


@contextmanager
def new_cluster(*settings: str) -> Iterator[Cluster]:
    with launcher.coracle(3, settings) as cluster:
        launcher.settle()
        yield cluster


def fill(source: Cluster, keys: int) -> None:
    value, step = b"x" * VALUE_BYTES, 100_000
    for first in range(0, keys, step):
        some = range(first, min(first + step, keys))
        pipe(source.first, b"".join(set_command(b"key:%012d" % it, value) for it in some))


def import_command(source: Cluster, cluster: Cluster, flags: str) -> list[object]:
    endpoints = ",".join(it.endpoint for it in cluster.servers)
    line = f"import --from redis://{source.first.endpoint} --endpoints {endpoints} {flags}"
    return [coracle(), *line.split(), "--spool", cluster.folder / "spool"]


@dataclass
class Follower:
    cluster: Cluster
    process: subprocess.Popen[bytes]
    # Mapped files do not count, because the kernel takes their pages back when it must.
    peak_anon_mib: float = 0

    def said(self) -> str:
        return (self.cluster.folder / "follower.log").read_text()

    def until(self, what: str, check: Callable[[], bool]) -> None:
        def checked() -> bool:
            if self.process.poll() is not None:
                fail(f"the follower has ended:\n{self.said()[-2000:]}")
            self.peak_anon_mib = max(self.peak_anon_mib, memory_mib(self.process.pid, "RssAnon"))
            return check()

        self.cluster.until(what, checked, RUN_SECONDS)


@contextmanager
def following(source: Cluster, cluster: Cluster) -> Iterator[Follower]:
    """Yields once it has caught up."""
    with (
        (cluster.folder / "follower.log").open("wb") as log,
        running(import_command(source, cluster, "--follow"), stdout=log, stderr=log) as process,
    ):
        follower = Follower(cluster, process)
        follower.until("the follower", lambda: "caught up" in follower.said())
        yield follower


def key_count(cluster: Cluster) -> int:
    """By `INFO`, which a loading cluster answers."""
    counts = cluster.first.info("INFO keyspace").get("db0", "keys=0")
    return int(counts.split(",")[0].removeprefix("keys="))


def keys_read(source: Cluster) -> int:
    """Only the follower sends `GET`, to compare the strings that were written."""
    counts = source.first.info("INFO commandstats").get("cmdstat_get", "calls=0")
    return int(counts.split(",")[0].removeprefix("calls="))


def replayed(compares: bool = False) -> Sample:
    """The time includes fetching the backlog into the spool."""
    with (
        launcher.redis(flags=SOURCE_FLAGS.split()) as source,
        new_cluster() as cluster,
        following(source, cluster) as follower,
    ):
        follower.process.send_signal(signal.SIGSTOP)
        fill(source, WRITES.value)
        began, cpu_before = time.monotonic(), cluster.cpu_seconds()
        follower.process.send_signal(signal.SIGCONT)
        follower.until("the replay", lambda: key_count(cluster) >= WRITES.value)
        if compares:
            follower.until("the comparison", lambda: keys_read(source) >= WRITES.value)
        return {
            "rate": WRITES.value / (time.monotonic() - began),
            "cpu_us": (cluster.cpu_seconds() - cpu_before) * 1e6 / WRITES.value,
        }


def pipelined(*settings: str) -> Sample:
    with new_cluster(*settings) as cluster:
        return benchmark(cluster, WRITES.value, f"-P 16 -r 1000000000 -d {VALUE_BYTES} -t set")


def replay() -> None:
    sides: dict[str, Turn] = {
        "SET, 50 connections x 16": pipelined,
        "the same, ordered by bucket": partial(pipelined, 'pipeline_order = "bucket"'),
        "replay": replayed,
        "replay and comparison": partial(replayed, compares=True),
    }
    compare(f"{WRITES.value:,} keys of {VALUE_BYTES} bytes", sides, ROUNDS.value)


def cut_over(keys: int, write: str = "INCR counter", last_write: str = "INCR counter") -> Sample:
    """All keys are written again while it follows, and `write` goes on until the pause."""
    with launcher.redis(flags=SOURCE_FLAGS.split()) as source, new_cluster() as cluster:
        fill(source, keys)
        if "large" in write + last_write:
            script = "for i = 1, ARGV[1] do redis.call('HSET', 'large', i, i) end"
            output(["redis-cli", "-h", HOST, "-p", source.first.port, "EVAL", script, 0, keys])
        light_writes = f"redis-cli -h {HOST} -p {source.first.port} -r -1 -i 0.002 {write}"
        with (
            running(light_writes.split(), stdout=subprocess.DEVNULL),
            following(source, cluster) as follower,
        ):
            fill(source, keys)
            follower.until("the comparison", lambda: keys_read(source) >= keys)
            pause(3)
            memory = {"peak_rss_mib": memory_mib(follower.process.pid, "VmHWM")}
            source.first.call(last_write)
            source.first.call("CLIENT PAUSE 3600000 WRITE")
            began = time.monotonic()
            result = json.loads(output(import_command(source, cluster, "--cutover -o json")))
            return memory | {
                "seconds": time.monotonic() - began,
                "compared": result["compared"],
                "peak_anon_mib": follower.peak_anon_mib,
            }


def cutover() -> None:
    sides = {f"{it:,} keys": partial(cut_over, it) for it in (KEYS.value // 10, KEYS.value)}
    larger, write = partial(cut_over, KEYS.value), "HINCRBY large counter 1"
    sides["and a busy hash of as many fields"] = partial(larger, write=write)
    sides["which is written once, at the end"] = partial(larger, last_write=write)
    sides["which is renamed, at the end"] = partial(larger, last_write="RENAME large renamed")
    figures = "seconds compared peak_rss_mib peak_anon_mib"
    compare("the cut-over, and the follower's memory", sides, ROUNDS.value, figures)


def exported() -> Sample:
    with new_cluster() as cluster:
        fill(cluster, KEYS.value)
        began, file = time.monotonic(), cluster.folder / "back.rdb"
        output([coracle(), "export", file, "--endpoints", cluster.first.endpoint])
        return {"seconds": time.monotonic() - began}


def back() -> None:
    compare("the export", {f"{KEYS.value:,} keys": exported}, ROUNDS.value, "seconds")


PARTS = {part.__name__: part for part in [replay, cutover, back]}


def main(parts: list[str]) -> None:
    need_redis_tools()
    for part in parts:
        PARTS[part]()
