"""Half of 1 GiB moves from three nodes to three new ones.

speed    without other load, against sequential writes of the disk (dd)
loaded   under requests at a fixed rate, half of them writes

About four minutes.
"""

import time

from harness import launcher
from harness.launcher import Cluster
from harness.loads import CLOSED
from harness.options import Option, pause, size
from harness.programs import attempt, coracle, output
from harness.turns import report

PARTS = ["speed", "loaded"]
RATE = Option("rate", 2000, "requests per second during `loaded`")
LOAD = CLOSED.but(keys=size(262_144, 512))
# What the three new nodes receive together.
MOVED_MIB = 3 * LOAD.keys * LOAD.value_size // 2 >> 20
FIGURES = "p50_ms p99_ms errors"


def join(cluster: Cluster, *flags: str) -> list[str]:
    return [coracle(), "ctl", "join", "2=4,5,6", *flags, "--endpoints", cluster.first.endpoint]


def timed(command: list[str]) -> float:
    began = time.monotonic()
    output(command)
    return time.monotonic() - began


def move(cluster: Cluster) -> float:
    """Seconds from the command to the end of the last move."""
    return timed(join(cluster, "--wait", "--timeout", "600"))


def speed(cluster: Cluster) -> None:
    flags = f"if=/dev/zero bs=1M count={MOVED_MIB} oflag=direct conv=fdatasync".split()
    disk, took = timed(["dd", f"of={cluster.folder}/dd", *flags]), move(cluster)
    print(
        f"3 x {MOVED_MIB // 3} MiB in {took:.1f} s: {MOVED_MIB / took:.0f} MiB/s,"
        f" {100 * disk / took:.0f} % of the disk's {MOVED_MIB / disk:.0f} MiB/s"
    )


def loaded(cluster: Cluster) -> None:
    load = LOAD.but("--read-ratio 0.5", rate=RATE.value)
    report("without a move", load.but(seconds=20).run(cluster), FIGURES)
    with load.but(seconds=600).started(cluster) as result:
        took = move(cluster)
        report(f"during a move of {took:.1f} s", result(True), FIGURES)


def run(part: str) -> None:
    with launcher.coracle(3, launcher.layout(64, "")) as cluster:
        launcher.add_nodes(cluster, 3)
        LOAD.preload(cluster)
        cluster.until("the spares", lambda: attempt(join(cluster, "--plan")))
        # Checkpoints and new segments follow the load.
        pause(5)
        (speed if part == "speed" else loaded)(cluster)


def main(parts: list[str]) -> None:
    for part in parts:
        run(part)
