"""What many shards cost: 64 against 8 under the loads of `goals`, and 1,000 that are idle.

About four minutes.
"""

import statistics

from harness import launcher, options
from harness.loads import FILL
from harness.options import pause

from .builds import compare_clusters

PARTS = ["closed", "single", "reads", "idle"]
ROUNDS = options.rounds(10)
LEADERS = options.leaders("1")
MORE_OPTIONS = [FILL]


def main(parts: list[str]) -> None:
    if loads := [part for part in parts if part != "idle"]:
        layouts = {f"{n} shards": launcher.layout(n, LEADERS.value) for n in (8, 64)}
        sides = {side: launcher.coracle(3, settings) for side, settings in layouts.items()}
        compare_clusters(dict(sides), loads, ROUNDS.value)
    if "idle" in parts:
        with launcher.coracle(3, launcher.layout(1000, "")) as cluster:
            pause(5)
            # A whole interval between two comparisons of the replicas.
            percent = statistics.mean(cluster.cpu_percents(60))
            print(f"1,000 idle shards: {percent:.2f} % of a CPU per node")
