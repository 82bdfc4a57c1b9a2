"""What open web consoles cost: CPU of idle nodes, and latency of writes and of health checks.

A console is a thread that asks for the overview as the page does. About five minutes.
"""

import statistics
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from harness import launcher, options
from harness.launcher import HOST, Cluster
from harness.loads import benchmark
from harness.options import Option, pause, size
from harness.programs import need_redis_tools
from harness.turns import Sample, compare

PARTS = {"none": 0, "one-node": 1, "all-nodes": 3}
ROUNDS = options.rounds(3)
SECONDS = Option("seconds", 15, "for how long the CPU of idle nodes is measured")
CONSOLES = 10
POLL_SECONDS = 2
# The console of a node polls the others for so long after the last request.
LINGER_SECONDS = 13


def get(port: int, path: str) -> float:
    """Milliseconds until the answer, which must be a success."""
    began = time.perf_counter()
    with urllib.request.urlopen(f"http://{HOST}:{port}{path}", timeout=30) as response:
        response.read()
    return (time.perf_counter() - began) * 1000


def measure(cluster: Cluster, admin_port: int) -> Sample:
    percents = cluster.cpu_percents(SECONDS.value)
    checks = []
    for _ in range(size(300, 5)):
        checks.append(get(admin_port, "/health"))
        time.sleep(0.01)
    return {f"cpu_{n + 1}_percent": it for n, it in enumerate(percents)} | {
        "write_p99_ms": benchmark(cluster, 100_000, "-t set -r 10000")["p99_ms"],
        "health_p99_ms": statistics.quantiles(checks, n=100)[-1],
    }


def turn(cluster: Cluster, admin_ports: list[int], watched: int) -> Sample:
    """Ten consoles are spread over the first `watched` nodes."""
    closed = threading.Event()

    def watch(number: int) -> None:
        closed.wait(number * POLL_SECONDS / CONSOLES)
        while not closed.is_set():
            get(admin_ports[number % watched], "/api/overview")
            closed.wait(POLL_SECONDS)

    with ThreadPoolExecutor(CONSOLES) as pool:
        try:
            consoles = pool.map(watch, range(CONSOLES if watched else 0))
            sample = measure(cluster, admin_ports[0])
        finally:
            closed.set()
        # Raises the error of a console that has failed.
        list(consoles)
    pause(LINGER_SECONDS if watched else 0)
    return sample


def main(parts: list[str]) -> None:
    need_redis_tools()
    ports = [launcher.free_port() for _ in range(3)]
    with launcher.coracle(3, admin_ports=ports) as cluster:
        launcher.settle()
        sides = {part: partial(turn, cluster, ports, PARTS[part]) for part in parts}
        figures = "cpu_1_percent cpu_2_percent cpu_3_percent write_p99_ms health_p99_ms"
        compare("consoles", sides, ROUNDS.value, figures)
