#!/usr/bin/env python3
"""What the order of pipelines costs: the default against `pipeline_order = "bucket"`.

Two clusters take turns under loads of about a second, and medians are printed. A load has 50
connections to the first node, 16 commands deep, on 100,000 keys, unless its label says otherwise.
docs/pipelines.md explains the results.
"""

import argparse
import json
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from servers import LOAD_SECONDS, Cluster, Machine

KEYS = 100_000
# Leaders spread, and the first segments of the log are made.
SETTLE_SECONDS = 6
# Of the first turn, which only finds out how many requests take a second.
TRIAL_REQUESTS = 16_000


@dataclass(frozen=True)
class Done:
    requests: int
    seconds: float
    errors: Counter[str] = field(default_factory=Counter)


# Takes the program, a cluster, and the number of requests that should last a second.
Load = Callable[[str, Cluster, int], Done]


def benchmark(options: str) -> Load:
    """`redis-benchmark` stops at the first error, and so does this."""

    def run(_program: str, cluster: Cluster, requests: int) -> Done:
        arguments = f"-c 50 -P 16 -r {KEYS} -d 64 {options}".split()
        return Done(requests, requests / cluster.load(requests, arguments).rate)

    return run


def pipe(_program: str, cluster: Cluster, requests: int) -> Done:
    form = b"*3\r\n$3\r\nSET\r\n$16\r\nkey:%012d\r\n$64\r\n" + b"v" * 64 + b"\r\n"
    commands = b"".join(form % (n % KEYS) for n in range(requests))
    began = time.monotonic()
    output(["redis-cli", "-p", str(cluster.port), "--pipe"], commands)
    return Done(requests, time.monotonic() - began)


def generated(options: str, connections: int, depth: int, all_nodes: bool = False) -> Load:
    """`coracle load`, with at least one connection for each node that it uses."""

    def run(program: str, cluster: Cluster, _requests: int) -> Done:
        nodes = len(cluster.processes) if all_nodes else 1
        endpoints = ",".join(f"127.0.0.1:{cluster.port + n}" for n in range(nodes))
        line = (
            f"load --endpoints {endpoints} --connections {max(connections, nodes)} "
            f"--pipeline {depth} --keys {KEYS} --value-size 64 --warmup 0 --seconds 1 --quiet"
        )
        with tempfile.TemporaryDirectory() as folder:
            file = Path(folder, "load.json")
            output([program, *line.split(), *options.split(), "--json", str(file)])
            load = json.loads(file.read_text())["load"]
        errors = Counter(load["errors"]) + Counter(load["retried"])
        return Done(load["reads"] + load["writes"], load["seconds"], errors)

    return run


def hot(counters: int, connections: int, depth: int) -> Load:
    """`INCR` through all nodes. One in eight goes to a hot counter."""
    options = f"--command incr --dist hotset:{counters / KEYS:f}:0.125"
    return generated(options, connections, depth, all_nodes=True)


def output(command: list[str], stdin: bytes = b"") -> bytes:
    done = subprocess.run(command, input=stdin, capture_output=True, timeout=LOAD_SECONDS)
    if done.returncode != 0:
        sys.exit(f"error: {command[0]} has failed: {(done.stdout + done.stderr)[-500:]!r}")
    return done.stdout


LOADS: dict[str, tuple[str, Load]] = {
    "set-p1": ("SET, no pipeline", benchmark("-P 1 -t set")),
    "get-p1": ("GET, no pipeline", benchmark("-P 1 -t get")),
    "bucket": ("SET in one bucket", benchmark("SET {tag}:__rand_int__ value")),
    "get": ("GET", benchmark("-t get")),
    "set": ("SET", benchmark("-t set")),
    "pipe": ("redis-cli --pipe", pipe),
    "mset": ("MSET of 10 keys", benchmark("-t mset")),
    "hset": ("HSET", benchmark("HSET hash:__rand_int__ field value")),
    "mixed": ("SET and GET mixed", generated("--read-ratio 0.5", 50, 16)),
    "mixed-256": ("mixed, 1 connection, 256 deep", generated("--read-ratio 0.5", 1, 256)),
    "set-all": ("SET, all nodes", generated("", 50, 16, all_nodes=True)),
    "hot1": ("1 hot counter, all nodes", hot(1, 50, 16)),
    "hot100": ("100 hot counters, all nodes", hot(100, 50, 16)),
    "hot1-256": ("1 hot, 1 per node, 256 deep", hot(1, 1, 256)),
    "hot100-256": ("100 hot, 1 per node, 256 deep", hot(100, 1, 256)),
    # Last, because it leaves the disk busy.
    "set-4k": ("SET, 4 KiB", benchmark("-r 20000 -d 4096 -t set")),
}


class Side:
    """The turns of one cluster under one load."""

    def __init__(self, program: str, cluster: Cluster, load: Load) -> None:
        self.program, self.cluster, self.load = program, cluster, load
        self.before = self.transactions()
        trial = load(program, cluster, TRIAL_REQUESTS)
        self.requests, self.errors = trial.requests / trial.seconds, trial.errors
        self.rates: list[float] = []
        self.cpu_us: list[float] = []

    def take_turn(self) -> None:
        cpu_seconds = self.cluster.cpu_seconds()
        done = self.load(self.program, self.cluster, max(int(self.requests), 1))
        self.cpu_us.append((self.cluster.cpu_seconds() - cpu_seconds) * 1e6 / max(done.requests, 1))
        self.requests = done.requests / done.seconds
        self.rates.append(self.requests)
        self.errors += done.errors

    def transactions(self) -> Counter[str]:
        """The counters of transactions in `INFO`, of all nodes together."""
        total: Counter[str] = Counter()
        for n in range(len(self.cluster.processes)):
            for line in Cluster(self.cluster.port + n, []).call("INFO", "all").splitlines():
                name, _, value = line.partition(":")
                if name.startswith("coracle_transaction"):
                    total[name] += int(value)
        return total

    def conflicts(self) -> str:
        new = self.transactions() - self.before
        conflicts = new["coracle_transaction_conflicts"]
        batches = new["coracle_transactions_committed"]
        return f"{conflicts / max(batches, 1):.2f} of {batches}"

    def __str__(self) -> str:
        rate, cpu_us = statistics.median(self.rates), statistics.median(self.cpu_us)
        return f"{rate:7.0f} {cpu_us:6.1f} µs, {dict(self.errors) or 'no'} errors"


def compare(machine: Machine, options: argparse.Namespace, nodes: int) -> None:
    clusters = [
        machine.coracle(options.coracle, nodes, flags=flags, cores=options.cores)
        for flags in (["--pipeline-order", "bucket"], [])
    ]
    time.sleep(SETTLE_SECONDS)
    for cluster in clusters:
        pipe(options.coracle, cluster, KEYS)
    for label, load in (LOADS[name] for name in options.names):
        bucket, default = sides = [Side(options.coracle, it, load) for it in clusters]
        for _ in range(options.rounds):
            for side in sides:
                side.take_turn()
            sides.reverse()
        ratios = [a / max(b, 1) for a, b in zip(default.rates, bucket.rates, strict=True)]
        ratio = f"× {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
        print(f"{label:30} {ratio} | {bucket} | {default} | {default.conflicts()}", flush=True)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("names", nargs="*", default=[*LOADS], metavar="NAME", help=f"only: {' '.join(LOADS)}")
    add("--coracle", default="target/dist/coracle", help="the build (%(default)s)")
    add("--nodes", type=int, choices=[1, 3], help="only clusters of this size")
    add("--cores", type=int, choices=[1, 2, 3], default=1, help="of each node (%(default)s)")
    add("--rounds", type=int, default=5, help="turns of each cluster (%(default)s)")
    add("--data", type=Path, default=Path("target"), help="where data is kept (%(default)s)")
    add("--port", type=int, default=7500, help="the first of 120 (%(default)s)")
    options = parser.parse_args()
    for name in set(options.names) - set(LOADS):
        parser.error(f"{name!r} is none of: {' '.join(LOADS)}")
    for program in [options.coracle, "redis-benchmark", "redis-cli"]:
        if shutil.which(program) is None:
            parser.error(f"{program} is missing: docs/against-redis.md says what is needed")
    if options.rounds < 1 or not options.data.is_dir():
        parser.error("--rounds must be at least 1, and --data a directory")
    return options


def main() -> None:
    options = parse_options()
    print("ratio | requests/s and CPU in bucket order | by default | its conflicts per batch")
    port = options.port
    for nodes in [options.nodes] if options.nodes else [1, 3]:
        print(f"nodes: {nodes}, cores of each: {options.cores}", flush=True)
        with (
            tempfile.TemporaryDirectory(prefix="order-", dir=options.data) as folder,
            Machine(Path(folder).resolve(), port) as machine,
        ):
            compare(machine, options, nodes)
            port = machine.next_port


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
