"""Latency at 20,000 writes of 4 KiB per second, on three nodes with default settings.

The load is an open loop on 20,000 keys, so latency counts from the time a write was due. In the
part `core`, a Redis Cluster client sends each key to its leader. In `plain`, clients use the plain
ports of all nodes. Each part takes a little over three minutes.
"""

from harness import launcher
from harness.loads import CLOSED, FILL, OPEN
from harness.options import Option
from harness.turns import report

from .goals import FIGURES, measure

PARTS = {"core": OPEN, "plain": OPEN.but(plain=(0, 1, 2))}
RUNS = Option("rounds", 3, "runs of the load", quick=1)
SECONDS = Option("seconds-each", 60.0, "length of a run")
RATE = Option("rate", OPEN.rate, "writes per second")
SHARDS = Option("shard-count", 0, "the shards of the cluster; 0 for the default", least=0)


def main(parts: list[str]) -> None:
    settings = launcher.layout(SHARDS.value, "") if SHARDS.value else []
    for part in parts:
        load = PARTS[part].but(seconds=SECONDS.value, rate=RATE.value)
        with launcher.coracle(3, settings) as cluster:
            CLOSED.fill(cluster, FILL.value)
            for run in range(RUNS.value):
                title = f"{load.rate:,} writes/s, {part} ports, run {run + 1}"
                report(title, measure(cluster, load), FIGURES)
