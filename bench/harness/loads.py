"""Loads on a cluster: by `loadgen`, `redis-benchmark` and `redis-cli --pipe`."""

import csv
import json
import math
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from .launcher import HOST, Cluster, Server
from .options import Option, Run, fail, size
from .programs import PIPES, finish, loadgen, output, running
from .turns import Sample, Turn

FILL = Option("fill", 16.0, "seconds of load that fill the log until it is recycled", least=0.001)


@dataclass(frozen=True)
class Load:
    """A run of `loadgen`. The quick mode limits its length, keys and rate."""

    connections: int = 16
    pipeline: int = 16
    # An open loop, unless it is 0.
    rate: int = 0
    seconds: float = 2
    warmup: float = 0
    keys: int = 20_000
    value_size: int = 4096
    flags: str = ""
    # Indices of the servers whose plain ports are used. With none, it is a Redis Cluster client.
    plain: tuple[int, ...] = ()

    def but(self, flags: str = "", **changes: Any) -> "Load":
        return replace(self, flags=f"{self.flags} {flags}", **changes)

    def on(self, cluster: Cluster) -> Turn:
        return lambda: self.run(cluster)

    def run(self, cluster: Cluster) -> Sample:
        quick = self.but(seconds=min(self.seconds, 0.3), warmup=0, keys=min(self.keys, 200))
        with size(self, quick).started(cluster) as result:
            return result(False)

    def fill(self, cluster: Cluster, seconds: float) -> None:
        """Writes every key once, and then runs for `seconds`."""
        self.but("--preload", seconds=seconds).run(cluster)

    def preload(self, cluster: Cluster) -> None:
        """Writes every key once, also in the quick mode. At most one read follows."""
        load = self.but("--preload --read-ratio 1 --timeout-ms 60000", rate=1, seconds=0.001)
        output(load.command(cluster), cwd=cluster.folder)

    def command(self, cluster: Cluster) -> list[str]:
        """It runs in the folder of the cluster."""
        endpoints = [cluster.servers[n].endpoint for n in self.plain] or cluster.core_endpoints
        rate = size(self.rate, min(self.rate, 200))
        # The keys of `redis-benchmark` and `compare` begin so too, and some suites name them.
        prefix = "" if "--key-prefix" in self.flags else "--key-prefix key:"
        line = (
            f"--endpoints {','.join(endpoints)} {'' if self.plain else '--cluster'} --quiet"
            f" --connections {self.connections} --pipeline {self.pipeline} --keys {self.keys}"
            f" --value-size {self.value_size} --seconds {self.seconds} --warmup {self.warmup}"
            f" {f'--rate {rate}' if rate else ''} {prefix} {self.flags} --json load.json"
        )
        return [*loadgen(), *line.split()]

    @contextmanager
    def started(self, cluster: Cluster) -> Iterator[Callable[[bool], Sample]]:
        """Yields a function that waits for the result. With True, it ends the load first."""
        before = cluster.cpu_seconds()
        with running(self.command(cluster), cwd=cluster.folder, **PIPES) as process:

            def result(interrupt: bool) -> Sample:
                if interrupt:
                    process.send_signal(signal.SIGINT)
                finish(process)
                sample = read_result(cluster.folder / "load.json")
                return sample | {"cpu_us": (cluster.cpu_seconds() - before) * 1e6 / sample["count"]}

            yield result


CLOSED = Load()
SINGLE = Load(50, 1)
ONE = Load(1, 1)
OPEN = Load(16, 64, rate=20_000)
# The loads that most benchmarks use, with their titles.
STANDARD = {
    "open": ("writes, 20,000/s, open loop", OPEN),
    "closed": ("writes, 256 in flight", CLOSED),
    "single": ("writes, 50 connections x 1", SINGLE),
    "reads": ("reads, 256 in flight", CLOSED.but("--read-ratio 1")),
}


def read_result(file: Path) -> Sample:
    """Reads the JSON of `loadgen` or `compare`."""
    load = json.loads(file.read_text())["load"]
    # `loadgen` also counts answers that come after the end of a short load, as after a stall.
    in_time = load["answers_per_second"] * load["seconds"]
    count = load["reads"] + load["writes"] if "writes" in load else in_time
    if not count:
        fail(f"no request of the load was answered: {load.get('errors') or load.get('failure')}")
    return {
        **{name: value for name, value in load["latency"].items() if name.endswith("_ms")},
        "rate": load["answers_per_second"],
        "count": count,
        "failed": load["error_count"],
        "errors": load["error_count"] + load["dropped"],
        "retries": sum(load.get("retried", {}).values()),
    }


def benchmark(
    cluster: Cluster, requests: int, options: str, *command: str, node: int = 0
) -> Sample:
    """`redis-benchmark`, by default with 50 clients. It stops at the first error, as does this."""
    requests = size(requests, min(requests, 100))
    words = f"redis-benchmark -h {HOST} -p {cluster.servers[node].port} --csv -n {requests}".split()
    before = cluster.cpu_seconds()
    *_, row = csv.DictReader(output([*words, *options.split(), *command]).splitlines())
    rate = float(row["rps"])
    if not 0 < rate < math.inf:
        if not Run.is_quick:
            fail(f"redis-benchmark reports a rate of {rate}: give the load more requests")
        # Its clock counts milliseconds, and a quick run can end within one.
        rate = requests * 1000.0
    return {
        "rate": rate,
        "cpu_us": (cluster.cpu_seconds() - before) * 1e6 / requests,
        "p50_ms": float(row["p50_latency_ms"]),
        "p99_ms": float(row["p99_latency_ms"]),
    }


def pipe(server: Server, commands: bytes) -> float:
    """Seconds that `redis-cli --pipe` takes. All commands must succeed."""
    began = time.monotonic()
    output(["redis-cli", "-h", HOST, "-p", server.port, "--pipe"], commands)
    return time.monotonic() - began


def set_command(key: bytes, value: bytes) -> bytes:
    return b"*3\r\n$3\r\nSET\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n" % (len(key), key, len(value), value)
