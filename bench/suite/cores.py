"""One node with two cores, against one with one core.

The load generator runs beside the nodes, so a second core needs a third CPU to show its full gain.
"""

from harness import launcher, options
from harness.loads import CLOSED, FILL
from harness.turns import compare

ROUNDS = options.rounds(5)
SMALL = CLOSED.but(value_size=100)
PLAIN = SMALL.but(plain=(0,))
PARTS = {
    "closed": ("writes of 4 KiB, 256 in flight", CLOSED),
    "small": ("writes of 100 bytes, 256 in flight", SMALL),
    "reads": ("reads of 100 bytes, 256 in flight", SMALL.but("--read-ratio 1")),
    "scripts": ("a script on many keys, 256 in flight", SMALL.but("--command eval")),
    "plain-reads": ("plain port: pipelines of 16 reads", PLAIN.but("--read-ratio 1")),
    "plain-single": ("plain port: 256 single writes", PLAIN.but(connections=256, pipeline=1)),
    "plain-writes": ("plain port: pipelines of 16 writes", PLAIN),
}


def main(parts: list[str]) -> None:
    with launcher.coracle(1) as one, launcher.coracle(1, cores=2) as two:
        for cluster in (one, two):
            CLOSED.fill(cluster, FILL.value)
            SMALL.preload(cluster)
        for title, load in (PARTS[part] for part in parts):
            compare(title, {"one core": load.on(one), "two cores": load.on(two)}, ROUNDS.value)
