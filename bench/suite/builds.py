"""This build against another one, under the loads of `goals`.

A cluster of each takes turns under loads of two seconds. About four minutes.
"""

from contextlib import AbstractContextManager

from harness import launcher, options, programs
from harness.launcher import Cluster
from harness.loads import CLOSED, FILL, STANDARD
from harness.options import Option, Run
from harness.turns import compare

PARTS = ["closed", "single", "reads", "open"]
OLD = Option("old", "", "the other build of coracle, or its folder")
ROUNDS = options.rounds(10)
LEADERS = options.leaders("1")


def other_build(given: str) -> str | None:
    """The quick mode compares this build with itself."""
    if given:
        return programs.coracle_in(given)
    return programs.coracle() if Run.is_quick else None


def compare_clusters(
    sides: dict[str, AbstractContextManager[Cluster]], parts: list[str], rounds: int
) -> None:
    (base, start_base), (other, start_other) = sides.items()
    with start_base as first, start_other as second:
        CLOSED.fill(first, FILL.value)
        CLOSED.fill(second, FILL.value)
        for title, load in (STANDARD[part] for part in parts):
            compare(title, {base: load.on(first), other: load.on(second)}, rounds)


def main(parts: list[str]) -> None:
    old = other_build(OLD.value) or options.fail("set OLD to the folder of the other build")
    settings = launcher.layout(8, LEADERS.value)
    sides = {"before": launcher.coracle(3, settings, old), "now": launcher.coracle(3, settings)}
    compare_clusters(dict(sides), parts, ROUNDS.value)
