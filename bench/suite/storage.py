"""What storage costs: bytes written, tails of latency, catching up, rebuilding, and a large node.

recycled   bytes that the disk wrote per byte of clients, once segments are used again and hold no
           live value
half       the same with 2 GB of live values: at full speed, and at 10,000 writes/s, at which the
           log keeps its size
tails      20,000 writes/s without checkpoints and compaction, with both as they are by default, and
           with both four times as often
away       a node is killed under 20,000 writes/s, comes back, and catches up under that load
lost       a node loses its disk, and is rebuilt under load
holed      the same after holes in its log that are too long to be repaired
large      one node: its memory, reads of random keys, and its restart

About ten minutes. Everything that other programs write to the disk meanwhile counts.
"""

import os
import re
import shutil
import time
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path

from harness import launcher, options
from harness.launcher import Cluster
from harness.loads import CLOSED, OPEN, Load
from harness.options import Option, Run, pause, size, skip
from harness.programs import output
from harness.turns import Sample, compare, report

from .latency import disk_counters

ROUNDS = options.rounds(5)
LEADERS = options.leaders("1")
SECONDS = Option("seconds-each", 30.0, "length of a load; `tails` takes a third of it", quick=3.0)
HALF = Option("half", 500_000, "keys of `half`")
AWAY = Option("away", 60, "seconds for which the node is away", quick=1)
LOST = Option("lost", 1.0, "GiB of values in `lost` and `holed`", quick=0.025, least=0.025)
RATE = Option("rate", 5000, "writes per second in `lost` and `holed`")
LARGE = Option("large", 20.0, "GiB of values in `large`", quick=0.001, least=0.001)
KEYS_PER_GIB = 1 << 18
OFTEN = ['checkpoint.bytes = "64MiB"', 'wal.segment_size = "32MiB"', 'wal.max_size = "1GiB"']
NEVER = ['checkpoint.bytes = "1000GiB"', "checkpoint.period = 86400", 'wal.max_size = "1000GiB"']
MEANWHILE = "p50_ms p99_ms errors"


def start(*settings: str, nodes: int = 3) -> AbstractContextManager[Cluster]:
    return launcher.coracle(nodes, [*launcher.layout(8, LEADERS.value), *settings])


def log_mib(cluster: Cluster) -> int:
    return cluster.first.number("coracle_log_bytes") >> 20


def amplification(title: str, cluster: Cluster, load: Load) -> None:
    def counters() -> list[int] | None:
        output(["sync", "-f", cluster.folder])
        return disk_counters(cluster.folder)

    before, sample, after = counters(), load.but(seconds=SECONDS.value).run(cluster), counters()
    if not (before and after):
        return skip(f"{title}: no block device counts the writes to {cluster.folder.parent}")
    stored = sample["count"] * load.value_size * len(cluster.servers)
    written = 512 * (after[6] - before[6]) / stored
    report(f"{title}: {written:.3f} bytes written per byte and replica;", sample, "rate p99_ms")


def recycled() -> None:
    with start() as cluster:
        CLOSED.fill(cluster, 40)
        amplification("20,000 keys", cluster, CLOSED)


def half() -> None:
    load = CLOSED.but(keys=HALF.value)
    with start(*OFTEN) as cluster:
        load.fill(cluster, 90)
        amplification(f"{HALF.value:,} keys, log {log_mib(cluster)} MiB", cluster, load)
        load.but(rate=10_000, seconds=60).run(cluster)
        amplification(
            f"10,000 writes/s, log {log_mib(cluster)} MiB", cluster, load.but(rate=10_000)
        )


def tail(*settings: str) -> Sample:
    """An open loop on a new cluster, once its log is as long as it gets."""
    load = OPEN.but(keys=120_000)
    with start(*settings) as cluster:
        CLOSED.but(keys=load.keys).fill(cluster, 15)
        # A load at full speed leaves much to compact, so these seconds do not count.
        load.but(seconds=10).run(cluster)
        before = cluster.first.number("coracle_log_moved_bytes")
        sample = load.but(seconds=SECONDS.value / 3).run(cluster)
        moved = cluster.first.number("coracle_log_moved_bytes") - before
        return sample | {"moved_mib": moved >> 20, "log_mib": log_mib(cluster)}


def tails() -> None:
    settings = {"never": NEVER, "default": [], "often": OFTEN}
    sides = {side: partial(tail, *lines) for side, lines in settings.items()}
    figures = "p50_ms p99_ms p99_9_ms moved_mib log_mib"
    compare("checkpoints and compaction", sides, ROUNDS.value, figures)


def kill_third(cluster: Cluster) -> None:
    cluster.servers[2].kill()
    # Its shards elect other leaders, which is not measured here.
    pause(3)


def away() -> None:
    with start() as cluster:
        first, _, third = cluster.servers
        CLOSED.fill(cluster, 10)
        kill_third(cluster)

        def has_caught_up() -> bool:
            goal = first.number("master_repl_offset")
            return int(third.info().get("master_repl_offset", -1)) >= goal

        with OPEN.but(seconds=size(AWAY.value + 40, 2)).started(cluster) as result:
            pause(AWAY.value)
            began = time.monotonic()
            third.start()
            cluster.until("node 3 to catch up", has_caught_up, 600)
            print(f"away for {AWAY.value} s: caught up after {time.monotonic() - began:.1f} s")
            report("the load meanwhile", result(False), MEANWHILE)


def rebuild(is_lost: bool) -> None:
    load = CLOSED.but(keys=int(LOST.value * KEYS_PER_GIB))
    with start() as cluster:
        third, data, variables = cluster.servers[2], cluster.folder / "3", {}
        load.preload(cluster)
        # The third node may be behind the other two.
        goal = cluster.first.number("master_repl_offset")
        cluster.until("node 3 to catch up", lambda: third.number("master_repl_offset") >= goal)
        kill_third(cluster)
        if is_lost:
            disk = re.findall(r'"disk": *"(\w+)"', (data / "starts.json").read_text())
            variables["CORACLE_REPLACES_DISK"] = ",".join(disk)
            shutil.rmtree(data)
        for segment in sorted(data.glob("core-0/*.seg"))[-4:]:
            with segment.open("r+b") as file:
                file.seek(4 << 20)
                file.write(bytes(3 << 20))
        with load.but(rate=RATE.value, seconds=SECONDS.value).started(cluster) as result:
            pause(2)
            began, done = time.monotonic(), "all replicas are built anew"
            third.start(**variables)
            cluster.until("the rebuild", lambda: done in third.log.read_text(), size(1200, 120))
            what, took = "lost" if is_lost else "holed", time.monotonic() - began
            print(f"{what}, {LOST.value:g} GiB of values: the node votes again after {took:.1f} s")
            report("the load meanwhile", result(False), MEANWHILE)


def large() -> None:
    load = CLOSED.but(keys=int(LARGE.value * KEYS_PER_GIB))
    with start('maxmemory = "960MiB"', nodes=1) as cluster:
        node, began = cluster.first, time.monotonic()

        def done(what: str) -> None:
            print(f"{what} in {time.monotonic() - began:.1f} s: {node.resident_mib():.0f} MiB")

        load.preload(cluster)
        done(f"{LARGE.value:g} GiB in {load.keys:,} keys written")
        sample = load.but("--read-ratio 1", warmup=2, seconds=SECONDS.value).run(cluster)
        sample["memory_mib"] = node.resident_mib()
        report("reads of random keys", sample, "rate p50_ms p99_ms memory_mib")
        node.kill()
        # The quick mode runs beside other work, which needs its cache.
        if not Run.is_quick:
            os.sync()
            try:
                Path("/proc/sys/vm/drop_caches").write_text("3")
            except OSError:
                print("only root can empty the page cache, so it stays")
        began = time.monotonic()
        node.start()
        cluster.until_led()
        done("killed and started again: all shards led")


PARTS = {
    "recycled": recycled,
    "half": half,
    "tails": tails,
    "away": away,
    "lost": lambda: rebuild(True),
    "holed": lambda: rebuild(False),
    "large": large,
}


def main(parts: list[str]) -> None:
    for part in parts:
        PARTS[part]()
