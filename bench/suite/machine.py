"""The current speed of this machine, to compare other figures with.

redis    writes of 4 KiB on 50 connections to one Redis that neither replicates nor uses a disk
disk     three processes that write and sync at once, as three nodes do
pauses   how long busy CPUs stand still while the disk works; many pauses of one length point to
         a quota of the host

Half a minute, and 1 GiB of disk.
"""

import os
import statistics
import sys
from contextlib import ExitStack
from pathlib import Path

from harness import launcher
from harness.loads import benchmark
from harness.options import pause, size
from harness.programs import PIPES, REDIS, finish, need, need_redis_tools, output, running

from .latency import fio

PARTS = ["redis", "disk", "pauses"]
USES_CORACLE = False
# What three nodes write to their disks for a value of 4 KiB.
WRITE_BYTES = 12_800
# Only looks at the clock, and prints the milliseconds of each pause of more than 5.
WATCH_CLOCK = """
import sys, time
last = time.monotonic()
end = last + float(sys.argv[1])
while last < end:
    before, last = last, time.monotonic()
    if last - before > 0.005:
        print(1000 * (last - before))
"""


def writers(folder: Path, seconds: int) -> list[object]:
    flags = f"--size={size(300, 4)}m --bs=1m --iodepth=2 --ioengine=io_uring"
    return fio(folder, size(seconds, 1), flags)


def pauses(folder: Path) -> str:
    seconds, cpus = size(5, 0.3), len(os.sched_getaffinity(0))
    with ExitStack() as stack:
        disk = stack.enter_context(running(writers(folder, 7), **PIPES))
        pause(1)
        watch = [sys.executable, "-c", WATCH_CLOCK, seconds]
        clocks = [stack.enter_context(running(watch, **PIPES)) for _ in range(cpus)]
        found = [float(ms) for clock in clocks for ms in finish(clock).split()]
        finish(disk)
    if not found:
        return "none of more than 5 ms"
    return (
        f"{len(found)} of more than 5 ms, median {statistics.median(found):.0f} ms, longest"
        f" {max(found):.0f} ms, {sum(found) / (10 * seconds * cpus):.0f} % of the time"
    )


def main(parts: list[str]) -> None:
    need("fio")
    need(REDIS.value)
    need_redis_tools()
    if "redis" in parts:
        with launcher.redis(1, ()) as redis:
            rates = [benchmark(redis, 150_000, "-t set -d 4096 -r 20000")["rate"] for _ in range(3)]
        print(f"redis    {statistics.median(rates):.0f} writes/s (median of three)")
    with launcher.folder() as folder:
        # The first run makes the files.
        output(writers(folder, 3))
        if "disk" in parts:
            speed = 1024 * int(output(writers(folder, 5)).split(";")[47])
            writes = speed // WRITE_BYTES
            print(f"disk     {speed / 1e6:.0f} MB/s, synced: {writes} writes/s of 4 KiB to Coracle")
        if "pauses" in parts:
            print("pauses  ", pauses(folder))
