"""How close a durable write comes to the disk alone, and where the rest of its time goes.

`fio` with three writers and each load take turns. A part is one client, or writes per second.
About two minutes. With shorter loads, the stages still show samples of the load before.
"""

import os
from functools import partial
from pathlib import Path

from harness import launcher, options
from harness.launcher import Cluster, Server
from harness.loads import CLOSED, FILL, ONE, OPEN, Load
from harness.options import Option, size
from harness.programs import need, output
from harness.turns import Sample, Turn, table, take_turns

PARTS = {"one": ONE} | {str(rate): OPEN.but(rate=rate) for rate in (1000, 3000, 10_000)}
ROUNDS = options.rounds(5)
LEADERS = options.leaders("1")
SECONDS = Option("seconds-each", 3, "length of a turn", quick=1)
STAGES = "write_batch write_disk write_replicas write_apply write_reply write_total wake_up"


def fio(folder: Path, seconds: int, flags: str) -> list[object]:
    """The command for three writers that sync each write, as three nodes do."""
    line = (
        f"fio --name=log --numjobs=3 --rw=write --direct=1 --sync=dsync --runtime={seconds}"
        f" --time_based --group_reporting --output-format=terse --terse-version=3 {flags}"
    )
    return [*line.split(), f"--directory={folder}"]


def disk_counters(folder: Path) -> list[int] | None:
    """The counters of the block device that holds `folder`, if it has one."""
    number = folder.stat().st_dev
    device = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()
    if not device.exists():
        return None
    counters = [int(it) for it in (device / "stat").read_text().split()]
    if (device / "partition").exists():
        # Only whole disks count flushes.
        counters[15] = int((device.parent / "stat").read_text().split()[15])
    return counters


def disk_alone(folder: Path) -> Sample:
    # A write of 4 KiB and its headers take two blocks of the log.
    flags = f"--size={size(32, 1)}m --overwrite=1 --bs=8k --percentile_list=50:99"
    fields = output(fio(folder, SECONDS.value, flags)).split(";")
    p50, p99 = (float(it.partition("=")[2]) / 1000 for it in fields[58:60])
    return {"p50_ms": p50, "p99_ms": p99}


def stage(node: Server, name: str) -> float:
    """Its median; 0 if the node has no sample of it, as of wake-ups when it never sleeps."""
    line = node.info("INFO latencystats").get(f"coracle_usec_{name}", "p50=0")
    return float(line.split(",")[0].removeprefix("p50="))


def measure(cluster: Cluster, load: Load) -> Sample:
    before = disk_counters(cluster.folder)
    sample = load.but(seconds=SECONDS.value).run(cluster)
    after = disk_counters(cluster.folder)
    sample["flushes"] = (after[15] - before[15]) / sample["count"] if before and after else 0
    sample["follower"] = stage(cluster.servers[1], "log_write")
    return sample | {name: stage(cluster.first, name) for name in STAGES.split()}


def main(parts: list[str]) -> None:
    need("fio")
    with launcher.coracle(3, launcher.layout(8, LEADERS.value)) as cluster:
        CLOSED.fill(cluster, FILL.value)
        sides: dict[str, Turn] = {"fio": partial(disk_alone, cluster.folder)}
        sides |= {part: partial(measure, cluster, PARTS[part]) for part in parts}
        samples = take_turns(sides, ROUNDS.value)
    print(table("latency", samples, "p50_ms p99_ms", base="fio"))
    del samples["fio"]
    print(table("per write", samples, "flushes cpu_us"))
    print(table("µs on node 1; a log write on node 2", samples, f"{STAGES} follower"))
