"""What sessions cost: writes in KV.ONCE against plain ones, on 64 shards.

About six minutes.
"""

from harness import launcher, options
from harness.loads import CLOSED, STANDARD
from harness.options import Option
from harness.turns import compare

PARTS = {
    "closed": STANDARD["closed"],
    "single": STANDARD["single"],
    "small": ("16 bytes, 256 in flight", CLOSED.but(value_size=16)),
}
ROUNDS = options.rounds(10)
LEADERS = options.leaders("1")
FILL = Option("fill", 8.0, "seconds of load before the first turn", least=0.001)


def main(parts: list[str]) -> None:
    for title, load in (PARTS[part] for part in parts):
        with launcher.coracle(3, launcher.layout(64, LEADERS.value)) as cluster:
            load.fill(cluster, FILL.value)
            # Each load opens new sessions, whose first write to a bucket costs more.
            plain = load.but(seconds=5)
            sides = {"plain": plain.on(cluster), "sessions": plain.but("--sessions").on(cluster)}
            compare(title, sides, ROUNDS.value)
