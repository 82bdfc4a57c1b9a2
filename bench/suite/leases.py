"""What lease reads gain, on three nodes with 64 shards.

Each turn has a new cluster. About four minutes.
"""

from functools import partial

from harness import launcher, options
from harness.loads import CLOSED, ONE, SINGLE, Load
from harness.turns import Sample, compare

PARTS = {
    "one": ("reads, one client", ONE),
    "single": ("reads, 50 connections x 1", SINGLE),
    "closed": ("reads, 256 in flight", CLOSED),
}
ROUNDS = options.rounds(5)
LEADERS = options.leaders("1")


def turn(load: Load, *settings: str) -> Sample:
    with launcher.coracle(3, [*launcher.layout(64, LEADERS.value), *settings]) as cluster:
        CLOSED.but("--read-ratio 1", keys=2000).fill(cluster, 0.5)
        return load.but("--read-ratio 1", keys=2000).run(cluster)


def main(parts: list[str]) -> None:
    for title, load in (PARTS[part] for part in parts):
        leases = partial(turn, load, "raft.lease_reads = true")
        sides = {"without leases": partial(turn, load), "with leases": leases}
        compare(title, sides, ROUNDS.value, "rate cpu_us p50_ms p99_ms")
