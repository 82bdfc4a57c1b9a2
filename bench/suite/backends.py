"""epoll against io_uring, and what an empty node takes until and after its first write.

With --old, an earlier build takes part. docs/benchmarks.md has the results.
"""

import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from harness import launcher, options, programs
from harness.loads import CLOSED, FILL, ONE, SINGLE
from harness.options import Option, fail, pause
from harness.turns import Sample, compare

from .builds import other_build

ROUNDS = options.rounds(5)
OLD = Option("old", "", "an earlier build to compare with")
MORE_OPTIONS = [FILL]
LOADS = {
    "writes of 4 KiB, 256 in flight": CLOSED,
    "writes of 100 bytes, 50 clients": SINGLE.but(value_size=100),
    "reads, 50 clients": SINGLE.but("--read-ratio 1"),
    "one client's writes": ONE,
}


def loads(nodes: int) -> None:
    sides = {it: launcher.coracle(nodes, [f'io = "{it}"']) for it in ["uring", "epoll"]}
    if old := other_build(OLD.value):
        sides["old"] = launcher.coracle(nodes, program=old)
    with ExitStack() as stack:
        clusters = {name: stack.enter_context(start) for name, start in sides.items()}
        for cluster in clusters.values():
            CLOSED.fill(cluster, FILL.value)
        for title, load in LOADS.items():
            turns = {name: load.on(cluster) for name, cluster in clusters.items()}
            compare(f"{nodes} nodes, {title}", turns, ROUNDS.value, "rate p50_ms cpu_us")


def first_minute(program: str) -> Sample:
    """The load comes when the node has made all files that it makes while it is idle."""
    with launcher.empty() as cluster:
        data, port = cluster.folder / "data", launcher.free_port()
        ports = [f"--{it}-port={launcher.free_port()}" for it in ["core", "peer", "admin"]]
        began = time.monotonic()
        node = cluster.add([program, "node", "--data-dir", data, "--port", port, *ports], port)
        if not programs.within(60, lambda: node.is_up() and node.call("SET a 1") == "OK", 0.005):
            fail(f"the node takes no write:\n{cluster.logs()}")
        sample = {"first_write_s": time.monotonic() - began}
        pause(7)
        sample["disk_mib"] = sum(it.stat().st_blocks for it in data.rglob("*")) / 2048
        return sample | CLOSED.but(seconds=5, plain=(0,)).run(cluster)


def empty() -> None:
    builds = {"old": other_build(OLD.value), "now": programs.coracle()}
    sides = {name: partial(first_minute, it) for name, it in builds.items() if it}
    compare("an empty node", sides, ROUNDS.value, "first_write_s disk_mib rate p99_ms max_ms")


PARTS: dict[str, Callable[[], None]] = {
    "one": partial(loads, 1),
    "three": partial(loads, 3),
    "empty": empty,
}


def main(parts: list[str]) -> None:
    for part in parts:
        PARTS[part]()
