"""Syncs, instructions, code misses, allocations and log bytes: one node and three, beside Redis.

These hardly depend on the machine or its load. Syncs are those that one client waits for, and for
a library those per job. The others are per command, transaction or job, and add up all nodes. They
come from 50 clients, unless the load is `lone`. `busiest` is the instructions of the thread that
has the most. Clusters with several logs get fewer loads. It needs valgrind, and about 15 minutes.
"""

import json
import os
import platform
from collections import defaultdict
from functools import partial
from itertools import product

from harness import counted_loads, hot_code
from harness.counted_loads import LOADS
from harness.counters import Shape, counted
from harness.options import Option, fail, size, skip
from harness.programs import REDIS, ROOT, need

from suite import job_queues

PARTS = list(LOADS)
STORED = Option("stored", "", "`check` fails if a count exceeds bench/counts.json; `update` writes")
NODES = Option(
    "nodes",
    "0,1,3,1x2,3x2,3/64",
    "the clusters to count: 0 is Redis, 3x2 has two cores in a node, and 3/64 has 64 shards",
    quick="0,1",
)
SYNC_MS = Option("sync-ms", 40, "the time that each sync is made to take", quick=1)
MORE_OPTIONS = [REDIS]

FILE = ROOT / "bench/counts.json"
# Each with its digits behind the point, and a rise that never counts.
COLUMNS = {
    "syncs": (2, 0.2),
    "instructions": (0, 0),
    "busiest": (0, 0),
    "code_misses": (0, 50),
    "allocations": (1, 0.5),
    "log_bytes": (0, 20),
}
# The share of the hot functions that the linker must be told of.
LISTED_MIN = 0.85
# The loads of clusters with several logs, in database 0.
SPREAD_LOADS = ["set", "set-p16", "mixed-p16", "mset10", "multi", "script"]

# A load, its database, and the cluster.
Row = tuple[str, int, Shape]
Counts = dict[Row, dict[str, float]]


def measure(rows: list[Row]) -> tuple[Counts, list[set[str]]]:
    """Also returns the hot functions of each node under each load."""
    counts: Counts = defaultdict(dict)
    profiles = []
    for shape in sorted({row[2] for row in rows}):
        for has_callgrind in [False, True]:
            with counted(shape, has_callgrind) as servers:
                counted_loads.fill(servers.cluster.first)
                for row in (it for it in rows if it[2] == shape):
                    with LOADS[row[0]][0](servers.cluster.first, row[1]) as load:
                        if has_callgrind:
                            counts[row] |= servers.costs(load.repeat)
                        else:
                            seconds = partial(load.seconds, SYNC_MS.value / 1000)
                            counts[row]["syncs"] = servers.in_syncs(SYNC_MS.value, seconds)
                profiles += servers.profiles if shape.nodes > 0 and shape.has_one_log else []
    return counts, profiles


def name_of(row: Row) -> str:
    load, database, shape = row
    return f"{load}: {shape}, database {database}" if shape.nodes else f"{load}: Redis"


def databases(load: str, shape: Shape) -> list[int]:
    if not shape.has_one_log:
        return [0] if load in SPREAD_LOADS else []
    return size(LOADS[load][1], [0]) if shape.nodes > 0 else [0]


def noise(row: Row, column: str) -> float:
    """The share by which runs differ. It is larger where timing decides what shares a batch."""
    load, _, shape = row
    if load in job_queues.LIBRARIES:
        return 0.15 if column == "syncs" else 0.3
    if column == "syncs":
        return 0.05
    # They also depend on the addresses that the linker has chosen.
    if column == "code_misses":
        return 0.5
    if shape.nodes > 1 or not shape.has_one_log:
        return 0.25
    return 0.1 if load.startswith(("lone", "wake")) else 0.05


def rises(counts: Counts, stored: dict[str, dict[str, float]]) -> dict[tuple[Row, str], str]:
    return {
        (row, column): f"{name_of(row)}: {column} from {old:g} to {new[column]:g}"
        for row, new in counts.items()
        for column, old in stored.get(name_of(row), {}).items()
        if new[column] > old * (1 + noise(row, column)) + COLUMNS[column][1]
    }


def check(counts: Counts, profiles: list[set[str]]) -> None:
    stored = json.loads(FILE.read_text()).get(platform.machine())
    if stored is None:
        return skip(f"no counts are stored for {platform.machine()}; use `--stored update`")
    if missing := [name_of(it) for it in counts if it[2].nodes > 0 and name_of(it) not in stored]:
        fail(f"no counts are stored for {missing}; use `--stored update`")
    first = rises(counts, stored)
    # A busy machine rarely raises the same count twice.
    again = rises(measure(list(dict.fromkeys(row for row, _ in first)))[0], stored)
    if lines := [line for place, line in again.items() if place in first]:
        advice = "Find the cause. If it is worth its cost, use `--stored update`."
        fail("\n".join(["these counts have risen by more than their noise:", *lines, advice]))
    if profiles and (share := hot_code.listed_share(profiles)) < LISTED_MIN:
        fail(f"{hot_code.FILE} has only {share:.0%} of the hot functions; use `--stored update`")
    print("No count has risen by more than its noise.")


def update(counts: Counts, profiles: list[set[str]]) -> None:
    machines = json.loads(FILE.read_text())
    machines.setdefault(platform.machine(), {}).update(
        (name_of(row), {name: round(new[name], it[0] or None) for name, it in COLUMNS.items()})
        for row, new in counts.items()
        if row[2].nodes > 0
    )
    FILE.write_text(json.dumps(machines, indent=1, sort_keys=True) + "\n")
    if {(load, shape) for load, _, shape in counts} >= set(product(LOADS, [Shape(1), Shape(3)])):
        hot_code.write(profiles)
    else:
        print(f"{hot_code.FILE} stays as it is: it needs all loads, on one node and three.")


def main(parts: list[str]) -> None:
    shapes = [Shape.parse(it) for it in NODES.value.split(",")]
    if STORED.value not in ["", "check", "update"] or None in shapes:
        fail("--stored takes `check` or `update`, and --nodes takes clusters such as 1,3,3x2,3/64")
    need("valgrind")
    os.environ["NODE_PATH"] = job_queues.node_path()
    loads = [it for it in LOADS if it in parts]
    rows = [
        (load, database, shape)
        for load in loads
        if load not in job_queues.LIBRARIES or job_queues.can_run(load)
        for shape in filter(None, shapes)
        for database in databases(load, shape)
    ]
    counts, profiles = measure(rows)
    print(f"{'':46}" + "".join(f"{it.replace('_', ' '):>14}" for it in COLUMNS))
    for row in rows:
        cells = (f"{counts[row][name]:14,.{it[0]}f}" for name, it in COLUMNS.items())
        print(f"{name_of(row):46}" + "".join(cells))
    if STORED.value:
        {"check": check, "update": update}[STORED.value](counts, profiles)
