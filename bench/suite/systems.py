"""The same durable writes of 4 KiB on etcd, NATS JetStream, ZooKeeper and Coracle.

Each has three members and one leader, syncs before it replies, and is asked at its leader.
Coracle has its default settings, and is asked on the plain port. Every turn has a new cluster. In
an open loop, latency counts from the time a write was due. If a write fails, so does the
benchmark, at its end. Results are also kept in `compare` in the target directory.

It uses etcd, etcdctl, nats-server and java from the path. Missing servers are fetched from Debian
into the target directory, without being installed.
"""

import itertools
import shutil
import time
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path

from harness import launcher, options, rivals
from harness.launcher import Cluster
from harness.loads import Load, read_result
from harness.options import Missing, Option, Run, fail, size, skip
from harness.programs import TARGET, helper, need, output
from harness.rivals import FINDERS, KEYS, VALUE_BYTES, Start
from harness.turns import Sample, Turn, table, take_turns

PARTS = {
    "closed-256": ("256 in flight (16 x 16)", Load(16, 16)),
    "closed-50": ("50 in flight (50 x 1)", Load(50, 1)),
    "closed-1": ("one client", Load(1, 1)),
    "open-3000": ("3,000 writes/s, open loop (16 x 64)", Load(16, 64, rate=3000)),
    "open-20000": ("20,000 writes/s, open loop (16 x 64)", Load(16, 64, rate=20_000)),
}
SYSTEMS = Option("systems", " ".join(FINDERS), "what Coracle is compared with")
LOADS = Option("loads", "", "the parts to run, separated by spaces", quick="closed-50")
ROUNDS = options.rounds(1)
SECONDS = Option("seconds-each", 15, "measured seconds of a turn", quick=1)
WARMUP = Option("warmup", 5, "seconds of a turn that are not measured", quick=0, least=0)
CLIENT = Option("coracle-client", "compare", "compare, the client of all others, or loadgen")
COMPARE = Option("compare", "", "the program compare; built if not given")
MORE_OPTIONS = [rivals.JVM_WARMUP, rivals.NATS_SUITE, rivals.CLASSPATH]
FIGURES = "rate p50_ms p99_ms p99_9_ms max_ms cpu_us"


def start_coracle(cluster: Cluster) -> str:
    launcher.add_nodes(cluster, 3)
    cluster.until_led()
    return cluster.first.endpoint


def turn(compare: str, system: str, start: Start, load: Load, files: Iterator[Path]) -> Sample:
    with launcher.empty() as cluster:
        # Otherwise this system's syncs would pay for the removal of the last one's files.
        output(["sync", "-f", cluster.folder])
        leader, file = start(cluster), cluster.folder / "load.json"
        began, before = time.monotonic(), cluster.cpu_seconds()
        if system == "coracle" and CLIENT.value == "loadgen":
            load.but(seconds=SECONDS.value, warmup=WARMUP.value, keys=KEYS, plain=(0,)).run(cluster)
        else:
            shape = [load.connections, load.pipeline, SECONDS.value, WARMUP.value]
            output([compare, system, leader, *shape, VALUE_BYTES, KEYS, load.rate, file])
        busy_cpus = (cluster.cpu_seconds() - before) / (time.monotonic() - began)
        shutil.copy(file, next(files))
        sample = read_result(file)
    return sample | {"cpu_us": busy_cpus * 1e6 / sample["rate"]}


def one_of(option: Option[str], known: Iterable[str]) -> list[str]:
    for word in set(option.value.split()) - set(known):
        fail(f"--{option.name} names {word!r}, which is unknown; there are: {' '.join(known)}")
    return option.value.split()


def result_files(results: Path, name: str) -> Iterator[Path]:
    suffixes = (f"-{n}" if ROUNDS.value > 1 else "" for n in itertools.count(1))
    return (results / f"{name}{suffix}.json" for suffix in suffixes)


def run(parts: list[str], results: Path) -> None:
    names = one_of(SYSTEMS, FINDERS)
    one_of(CLIENT, ["compare", "loadgen"])
    compare = need(COMPARE.value, "correct COMPARE") if COMPARE.value else helper("compare")
    systems: dict[str, tuple[str, Start]] = {}
    for name in names:
        try:
            systems[name] = FINDERS[name](compare)
        except Missing as missing:
            if not Run.is_quick:
                raise
            skip(str(missing))
    systems["coracle"] = ("Coracle", start_coracle)
    tables, failures = [], 0.0
    for part in parts:
        title, load = PARTS[part]
        sides: dict[str, Turn] = {
            label: partial(
                turn, compare, name, start, load, result_files(results, f"{part}-{name}")
            )
            for name, (label, start) in systems.items()
        }
        samples = take_turns(sides, ROUNDS.value)
        failures += sum(it["failed"] for side in samples.values() for it in side)
        for rival in list(sides)[:-1]:
            tables.append(
                table(title, {it: samples[it] for it in (rival, "Coracle")}, FIGURES, rival)
            )
            print(tables[-1])
    (results / "result.txt").write_text("\n".join(tables) + "\n")
    if failures:
        fail(f"{failures:.0f} writes were refused or left unanswered, so repeat those runs")


def main(parts: list[str]) -> None:
    parts = [part for part in one_of(LOADS, PARTS) or parts if part in parts]
    with launcher.folder() as temporary:
        results = size(TARGET / "compare", temporary)
        results.mkdir(parents=True, exist_ok=True)
        run(parts, results)
