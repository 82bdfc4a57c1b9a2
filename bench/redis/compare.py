#!/usr/bin/env python3
"""Coracle against Redis with `appendfsync always`, under `redis-benchmark` on the plain port.

The systems take turns under short loads, and medians are printed. Everything takes about ten
minutes and 10 GiB of disk. docs/against-redis.md explains the results.
"""

import argparse
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from chart import chart
from servers import Cluster, Machine, Sample

KEY = "key:__rand_int__"
LIMITER = (
    "local n = redis.call('INCR', KEYS[1]) "
    "if n == 1 then redis.call('PEXPIRE', KEYS[1], 60000) end return n"
)
# Leaders spread, and the first segments of the log are made.
SETTLE_SECONDS = 6


@dataclass(frozen=True)
class Load:
    label: str
    requests: int
    options: str
    command: tuple[str, ...] = ()

    def run(self, cluster: Cluster) -> Sample:
        return cluster.load(self.requests, ["-c", "50", *self.options.split(), *self.command])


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


def main() -> None:
    options = parse_options()
    names = [name for name in options.names if name in LOADS]
    if names:
        rows = compare_rates(options, names)
        if options.chart:
            options.chart.write_text(chart(rows), encoding="utf-8")
    if "memory" in options.names:
        compare_memory(options)
    if "nodes" in options.names:
        compare_sizes(options)


def parse_options() -> argparse.Namespace:
    known = [*LOADS, "memory", "nodes"]
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("names", nargs="*", default=known, metavar="NAME", help=f"only these: {' '.join(known)}")
    add("--coracle", action="append", help="repeat it to compare builds (target/dist/coracle)")
    add("--redis", default="redis-server", help="the server of Redis or Valkey (%(default)s)")
    add("--rounds", type=int, default=5, help="turns of each system (%(default)s)")
    add("--data", type=Path, default=Path("target"), help="where data is kept (%(default)s)")
    add("--port", type=int, default=7500, help="the first of some hundred (%(default)s)")
    add("--chart", type=Path, help="an SVG file for the rates of the last build")
    options = parser.parse_args()
    options.coracle = options.coracle or ["target/dist/coracle"]
    for name in set(options.names) - set(known):
        parser.error(f"{name!r} is none of: {' '.join(known)}")
    for program in [*options.coracle, options.redis, "redis-benchmark", "redis-cli"]:
        if shutil.which(program) is None:
            parser.error(f"{program} is missing: docs/against-redis.md says what is needed")
    if options.rounds < 1 or not options.data.is_dir():
        parser.error("--rounds must be at least 1, and --data a directory")
    return options


@contextmanager
def new_machine(options: argparse.Namespace) -> Iterator[Machine]:
    with (
        tempfile.TemporaryDirectory(prefix="against-redis-", dir=options.data) as folder,
        Machine(Path(folder).resolve(), options.port) as machine,
    ):
        yield machine


def start_all(machine: Machine, options: argparse.Namespace, count: int) -> list[Cluster]:
    """Redis, and then each build."""
    redis = machine.redis(options.redis, count)
    return [redis, *(machine.coracle(program, count) for program in options.coracle)]


def medians(load: Load, clusters: list[Cluster], rounds: int) -> list[Sample]:
    turns = [[load.run(cluster) for cluster in clusters] for _ in range(rounds)]
    return [
        Sample(
            statistics.median(it.rate for it in samples),
            statistics.median(it.cpu_us for it in samples),
            statistics.median(it.p99_ms for it in samples),
        )
        for samples in zip(*turns, strict=True)
    ]


def warm_up(clusters: list[Cluster], *names: str) -> None:
    time.sleep(SETTLE_SECONDS)
    for name in names:
        medians(LOADS[name], clusters, 1)


def compare_rates(options: argparse.Namespace, names: list[str]) -> list[tuple[str, float, float]]:
    """Returns the rows of the chart."""
    print("requests/s and CPU per request: Redis, then Coracle with its ratio; one node | three")
    rows = []
    with new_machine(options) as machine:
        one, three = start_all(machine, options, 1), start_all(machine, options, 3)
        warm_up(one + three, "set-p16", "set-4k")
        for name in names:
            samples = medians(LOADS[name], one + three, options.rounds)
            halves = samples[: len(one)], samples[len(one) :]
            print(f"{name:11}", " | ".join(map(show, halves)), flush=True)
            first, second = (half[-1].rate / half[0].rate for half in halves)
            rows.append((LOADS[name].label, first, second))
    return rows


def show(samples: list[Sample]) -> str:
    redis, *builds = (f"{it.rate:7.0f} {it.cpu_us:5.1f} µs" for it in samples)
    ratios = (it.rate / samples[0].rate for it in samples[1:])
    return redis + "".join(f" {it} × {ratio:.2f}" for it, ratio in zip(builds, ratios, strict=True))


def compare_memory(options: argparse.Namespace) -> None:
    """Hash tables grow in steps, so one count of keys would favour one system by chance."""
    print("resident bytes per key of 16 bytes with a value of 32: Redis, then Coracle")
    fill = Load("", 500_000, "-P 64 -r 2000000000 -d 32 -t set")
    with new_machine(options) as machine:
        clusters = start_all(machine, options, 1)
        # The buffers of the log and of clients are not to count.
        warm_up(clusters)
        medians(Load("", 500_000, "-P 64 -r 1000 -d 32 -t set"), clusters, 1)
        empty = [it.resident_bytes() for it in clusters]
        for _ in range(6):
            medians(fill, clusters, 1)
            time.sleep(2)
            keys = [int(it.call("DBSIZE")) for it in clusters]
            grown = (it.resident_bytes() - size for it, size in zip(clusters, empty, strict=True))
            sizes = (f"{size / count:5.0f}" for size, count in zip(grown, keys, strict=True))
            print(f"{keys[0] / 1e6:.1f} million keys", *sizes, flush=True)


def compare_sizes(options: argparse.Namespace) -> None:
    print("requests/s and CPU per write of all nodes together: 3 nodes | 6 | 9")
    for program in options.coracle:
        with new_machine(options) as machine:
            clusters = [machine.coracle(program, count) for count in (3, 6, 9)]
            warm_up(clusters, "set-p16")
            for name in ("set", "set-p16"):
                samples = medians(LOADS[name], clusters, options.rounds)
                cells = (f"{it.rate:7.0f} {it.cpu_us:5.1f} µs" for it in samples)
                print(f"{name:11}", " | ".join(cells), flush=True)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
