"""Rate, latency and CPU of writes and reads of 4 KiB, on three nodes with 8 shards.

About four minutes. `new_leaders` is the most changes of leaders that one node saw.
"""

import statistics

from harness import launcher, options
from harness.launcher import Cluster
from harness.loads import CLOSED, FILL, STANDARD, Load
from harness.options import Option, pause
from harness.turns import Sample, report

PARTS = [*STANDARD, "idle"]
LEADERS = options.leaders("1")
SECONDS = Option("seconds-each", 0.0, "length of a load; 0: 20, and 60 for `open`", least=0)
FIGURES = "rate p50_ms p99_ms p99_99_ms max_ms errors new_leaders cpu_us"


def measure(cluster: Cluster, load: Load) -> Sample:
    def changes() -> list[int]:
        return [it.number("coracle_leader_changes") for it in cluster.servers]

    before, sample = changes(), load.run(cluster)
    return sample | {"new_leaders": max(a - b for a, b in zip(changes(), before, strict=True))}


def main(parts: list[str]) -> None:
    with launcher.coracle(3, launcher.layout(8, LEADERS.value)) as cluster:
        CLOSED.fill(cluster, FILL.value)
        for part in parts:
            if part == "idle":
                pause(2)
                print(f"idle: {statistics.mean(cluster.cpu_percents(10)):.2f} % of a CPU per node")
            else:
                title, load = STANDARD[part]
                seconds = SECONDS.value or (60 if part == "open" else 20)
                report(title, measure(cluster, load.but(seconds=seconds)), FIGURES)
