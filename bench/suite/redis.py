"""Coracle against Redis with `appendfsync always`, under `redis-benchmark` on the plain port.

Repeat --coracle to compare builds. About ten minutes, and 10 GiB of disk.
docs/against-redis.md explains the results.
"""

import itertools
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from harness import launcher, options, programs
from harness.chart import chart
from harness.launcher import Cluster
from harness.loads import benchmark
from harness.options import Option, pause, size
from harness.programs import REDIS
from harness.turns import Sample, Turn, compare, median, table, take_turns

ROUNDS = options.rounds(5)
CHART = Option("chart", "", "an SVG file for the rates of the last build")
KEY = "key:__rand_int__"
LIMITER = (
    "local n = redis.call('INCR', KEYS[1]) "
    "if n == 1 then redis.call('PEXPIRE', KEYS[1], 60000) end return n"
)


@dataclass(frozen=True)
class Load:
    label: str
    requests: int
    options: str
    command: tuple[str, ...] = ()

    def on(self, clusters: dict[str, Cluster]) -> dict[str, Turn]:
        return {side: partial(self.run, it) for side, it in clusters.items()}

    def run(self, cluster: Cluster) -> Sample:
        return benchmark(cluster, self.requests, self.options, *self.command)


LOADS = {
    "set": Load("SET, 64 bytes", 40_000, "-r 100000 -d 64 -t set"),
    "set-p16": Load("SET, 16 in a pipeline", 300_000, "-P 16 -r 100000 -d 64 -t set"),
    "set-4k": Load("SET, 4 KiB", 30_000, "-r 20000 -d 4096 -t set"),
    "get": Load("GET", 80_000, "-r 100000 -t get"),
    "get-p16": Load("GET, 16 in a pipeline", 600_000, "-P 16 -r 100000 -t get"),
    "incr-hot": Load("INCR of one key", 40_000, "-t incr"),
    "mset10": Load("MSET of 10 keys", 12_000, "-r 100000 -t mset"),
    "mget10": Load("MGET of 10 keys", 20_000, "-r 100000", ("MGET", *[KEY] * 10)),
    "script": Load("a script, many keys", 20_000, "-r 100000", ("EVAL", LIMITER, "1", f"n{KEY}")),
    "script-hot": Load("a script, one key", 20_000, "", ("EVAL", LIMITER, "1", "limit")),
    "hset": Load("HSET", 40_000, "-r 1000000 -t hset"),
    "lpush": Load("LPUSH", 40_000, "-t lpush"),
    "zadd": Load("ZADD", 40_000, "-r 1000000 -t zadd"),
}
PARTS = [*LOADS, "memory", "nodes"]


def builds() -> list[str]:
    return [programs.coracle_in(it) for it in programs.BUILDS] or [programs.coracle()]


def start_all(stack: ExitStack, count: int) -> dict[str, Cluster]:
    """Redis, and then each build."""
    redis, nodes = ("Redis", "one node") if count == 1 else ("Redis, two replicas", "three nodes")
    clusters = {redis: stack.enter_context(launcher.redis(count))}
    for n, program in enumerate(builds()):
        side = f"{nodes}, build {n + 1}" if len(builds()) > 1 else nodes
        clusters[side] = stack.enter_context(launcher.coracle(count, program=program))
    return clusters


def warm_up(clusters: dict[str, Cluster], *loads: Load) -> None:
    launcher.settle()
    for load in loads:
        take_turns(load.on(clusters), 1)


def rates(loads: list[Load]) -> None:
    rows = []
    with ExitStack() as stack:
        one, three = start_all(stack, 1), start_all(stack, 3)
        warm_up(one | three, LOADS["set-p16"], LOADS["set-4k"])
        for load in loads:
            samples, ratios = take_turns(load.on(one | three), ROUNDS.value), []
            for sides in (list(one), list(three)):
                print(table(load.label, {it: samples[it] for it in sides}, "rate cpu_us", sides[0]))
                ratios.append(
                    median(samples[sides[-1]], "rate") / median(samples[sides[0]], "rate")
                )
            rows.append((load.label, ratios[0], ratios[1]))
    if CHART.value:
        Path(CHART.value).write_text(chart(rows), encoding="utf-8")


def memory() -> None:
    """Hash tables grow in steps, so one count of keys would favour one system by chance."""
    runs = itertools.count()

    def per_key(cluster: Cluster, empty_mib: float) -> Sample:
        # Two runs of `redis-benchmark` can have the same seed, so each gets its own prefix.
        key = f"{next(runs):03}:__rand_int__"
        benchmark(cluster, 500_000, "-P 64 -r 2000000000", "SET", key, "x" * 32)
        pause(2)
        keys, grown_mib = (
            int(cluster.first.call("DBSIZE")),
            cluster.first.resident_mib() - empty_mib,
        )
        return {"keys": keys, "bytes_per_key": grown_mib * 2**20 / keys}

    with ExitStack() as stack:
        clusters = start_all(stack, 1)
        # The buffers of the log and of clients are not to count.
        warm_up(clusters, Load("", 500_000, "-P 64 -r 1000 -d 32 -t set"))
        sides = {
            side: partial(per_key, it, it.first.resident_mib()) for side, it in clusters.items()
        }
        for _ in range(size(6, 1)):
            compare("keys of 16 bytes, values of 32", sides, 1, "keys bytes_per_key")


def nodes() -> None:
    for program in builds():
        with ExitStack() as stack:
            clusters = {
                f"{count} nodes": stack.enter_context(launcher.coracle(count, program=program))
                for count in size((3, 5, 9), (3, 4))
            }
            warm_up(clusters, LOADS["set-p16"])
            for load in (LOADS["set"], LOADS["set-p16"]):
                compare(load.label, load.on(clusters), ROUNDS.value)


def main(parts: list[str]) -> None:
    programs.need_redis_tools()
    programs.need(REDIS.value, "install redis-server, or set REDIS")
    if loads := [LOADS[part] for part in parts if part in LOADS]:
        rates(loads)
    if "memory" in parts:
        memory()
    if "nodes" in parts:
        nodes()
