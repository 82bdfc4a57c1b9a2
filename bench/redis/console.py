#!/usr/bin/env python3
"""What open web consoles cost: CPU of idle nodes, latency of commands and of health checks.

A console is a thread that asks for the overview as the page does. Runs with and without them take
turns on one cluster. docs/operations/console.md has the results.
"""

import argparse
import os
import statistics
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from servers import Cluster, Machine

CONSOLES = 10
PAUSE_SECONDS = 2
# The console of a node polls the others for so long after the last request.
LINGER_SECONDS = 13
SETTLE_SECONDS = 6
WRITES = 100_000


def get(port: int, path: str) -> float:
    """Milliseconds until the answer, which must be a success."""
    began = time.perf_counter()
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=5) as response:
        response.read()
    return (time.perf_counter() - began) * 1000


@contextmanager
def consoles(ports: list[int]) -> Iterator[None]:
    """Ten consoles, spread over these admin ports."""
    closed = threading.Event()

    def watch(number: int) -> None:
        closed.wait(number * PAUSE_SECONDS / CONSOLES)
        while not closed.is_set():
            get(ports[number % len(ports)], "/api/overview")
            closed.wait(PAUSE_SECONDS)

    threads = [threading.Thread(target=watch, args=(n,)) for n in range(CONSOLES if ports else 0)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        closed.set()
        for thread in threads:
            thread.join()
        time.sleep(LINGER_SECONDS if ports else 0)


def measure(cluster: Cluster, admin_port: int, seconds: int) -> list[float]:
    """CPU of each idle node in percent, then P99 of writes and of health checks in ms."""
    nodes = [Cluster(cluster.port, [process]) for process in cluster.processes]
    before = [node.cpu_seconds() for node in nodes]
    time.sleep(seconds)
    cpu = [
        100 * (node.cpu_seconds() - old) / seconds for node, old in zip(nodes, before, strict=True)
    ]
    checks = []
    for _ in range(300):
        checks.append(get(admin_port, "/health"))
        time.sleep(0.01)
    writes = cluster.load(WRITES, ["-t", "set", "-r", "10000"])
    return [*cpu, writes.p99_ms, statistics.quantiles(checks, n=100)[-1]]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--coracle", default="target/release/coracle")
    parser.add_argument("--folder", default="target", help="for data, on a real disk")
    parser.add_argument("--port", type=int, default=21000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=15)
    args = parser.parse_args()
    with (
        tempfile.TemporaryDirectory(dir=args.folder) as folder,
        Machine(Path(folder), args.port) as machine,
    ):
        first = machine.take_ports()
        ports = [first, first + 1, first + 2]
        cluster = machine.coracle(os.path.abspath(args.coracle), 3, ports)
        time.sleep(SETTLE_SECONDS)
        cases = {"none": [], "on node 1": ports[:1], "on all nodes": ports}
        turns: dict[str, list[list[float]]] = {name: [] for name in cases}
        for _ in range(args.rounds):
            for name, watched in cases.items():
                with consoles(watched):
                    turns[name].append(measure(cluster, ports[0], args.seconds))
    print("consoles      CPU % of nodes 1, 2, 3   P99 of writes, of /health (ms)")
    for name, rows in turns.items():
        print(
            f"{name:12}",
            *(f"{statistics.median(column):8.2f}" for column in zip(*rows, strict=True)),
        )


if __name__ == "__main__":
    main()
