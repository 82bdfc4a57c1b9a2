"""What a second core gains, and what more nodes cost.

The load generator runs beside the nodes, so a second core needs a third CPU to show its full gain.
"""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, ExitStack
from functools import partial

from harness import launcher, options
from harness.launcher import Cluster
from harness.loads import CLOSED, FILL, SINGLE, Load
from harness.turns import compare

ROUNDS = options.rounds(5)
MORE_OPTIONS = [FILL]
SMALL = CLOSED.but(value_size=100)
WRITES = {
    "writes of 4 KiB, 256 in flight": CLOSED,
    "writes of 100 bytes, 256 in flight": SMALL,
    "writes of 100 bytes, 50 clients": SINGLE.but(value_size=100),
}


def measure(
    starts: Mapping[str, AbstractContextManager[Cluster]], loads: Mapping[str, Load]
) -> None:
    with ExitStack() as stack:
        clusters = {name: stack.enter_context(start) for name, start in starts.items()}
        for cluster in clusters.values():
            CLOSED.fill(cluster, FILL.value)
        for title, load in loads.items():
            turns = {name: partial(load.run, cluster) for name, cluster in clusters.items()}
            compare(title, turns, ROUNDS.value)


def cores() -> None:
    starts = {"one core": launcher.coracle(1), "two cores": launcher.coracle(1, cores=2)}
    measure(starts, WRITES | {"reads of 100 bytes, 256 in flight": SMALL.but("--read-ratio 1")})


def nodes() -> None:
    """Each shard has three replicas, however many nodes there are."""
    # With the default, the logs of 17 nodes would take 17 GiB.
    small = ['wal.segment_size = "16MiB"', 'maxmemory = "1GiB"']
    measure({f"{count} nodes": launcher.coracle(count, small) for count in (3, 5, 9)}, WRITES)


PARTS: dict[str, Callable[[], None]] = {"cores": cores, "nodes": nodes}


def main(parts: list[str]) -> None:
    for part in parts:
        PARTS[part]()
