"""What backups cost clients, how large they are, and the speed and memory of the tools.

Values are random, so they do not compress. `memory` needs 25 GiB of disk.
docs/benchmarks.md has the results.
"""

import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path

from harness import launcher, options
from harness.delay import delayed
from harness.launcher import HOST, Cluster, memory_mib
from harness.loads import benchmark, pipe, set_command
from harness.options import fail, size
from harness.programs import PIPES, RUN_SECONDS, coracle, finish, need_redis_tools, running, within
from harness.turns import Sample, Turn, compare

ROUNDS = options.rounds(3)
SMALL, LARGE = 100, 4096
# Keys with values of 4 KiB.
KEYS_500_MIB = size(128_000, 200)
ROUND_TRIP_SECONDS = 0.01


@contextmanager
def new_cluster(nodes: int, *settings: str) -> Iterator[Cluster]:
    with launcher.coracle(nodes, settings) as cluster:
        launcher.settle()
        yield cluster


def start(folder: Path, port: int, line: str) -> AbstractContextManager[subprocess.Popen[bytes]]:
    words = [coracle(), *line.split(), "--endpoints", f"{HOST}:{port}", "-o", "json"]
    return running(words, cwd=folder, **PIPES)


def run(folder: Path, port: int, line: str) -> Sample:
    """The numbers in the tool's result, with its `seconds` and `peak_mib`."""
    began, peaks = time.monotonic(), [0.0]
    with start(folder, port, line) as tool:

        def has_ended() -> bool:
            # Mapped files do not count, because the kernel takes their pages back when it must.
            peaks.append(memory_mib(tool.pid, "RssAnon"))
            return tool.poll() is not None

        within(RUN_SECONDS, has_ended, every=0.01)
        result: Sample = json.loads(finish(tool))
    return result | {"seconds": time.monotonic() - began, "peak_mib": max(peaks)}


def fill(cluster: Cluster, keys: range, value_size: int) -> None:
    step = (64 << 20) // value_size
    for first in range(0, len(keys), step):
        pairs = ((b"old:%012d" % key, os.urandom(value_size)) for key in keys[first : first + step])
        pipe(cluster.first, b"".join(set_command(*pair) for pair in pairs))


def clients(folder: Path) -> None:
    loads = {
        "SET": (150_000, "-r 100000 -d 64 -t set"),
        "SET, 4 KiB": (80_000, "-r 20000 -d 4096 -t set"),
        "GET": (300_000, "-r 100000 -t get"),
    }
    create = "backup create clients --keep 1"
    with new_cluster(3) as cluster:

        def beside(load: Turn, kind: str) -> Sample:
            with start(folder, cluster.first.port, f"{create} {kind}") as tool:
                sample = load()
                if tool.poll() is not None:
                    fail(f"the backup has ended early: {finish(tool)}")
                tool.kill()
            return sample

        fill(cluster, range(KEYS_500_MIB), LARGE)
        for title, arguments in loads.items():
            alone = partial(benchmark, cluster, *arguments)
            alone()
            run(folder, cluster.first.port, create)
            for kind in ["--full --every 1ms", "--every 1s"]:
                sides = {"alone": alone, f"backups {kind}": partial(beside, alone, kind)}
                compare(title, sides, ROUNDS.value, "rate p99_ms")


def restore(folder: Path, line: str, keys: int) -> Sample:
    with new_cluster(3) as cluster:
        return {"rate": keys / run(folder, cluster.first.port, line)["seconds"]}


def pipelined(keys: int, value_size: int) -> Sample:
    with new_cluster(3, 'pipeline_order = "bucket"') as cluster:
        return benchmark(cluster, keys, f"-P 16 -r 1000000000 -d {value_size} -t set")


def speed(folder: Path) -> None:
    for value_size, keys in size([(SMALL, 1_000_000), (LARGE, KEYS_500_MIB)], [(SMALL, 200)]):
        with new_cluster(1) as cluster:
            tool = partial(run, folder, cluster.first.port)
            fill(cluster, range(keys), value_size)
            full = tool("backup create speed")
            tool("export speed.rdb --backup speed")
            fill(cluster, range(0, keys, 100), value_size)
            changes = tool("backup create speed")
        written = full["written_bytes"]
        print(
            f"{value_size} bytes: a full backup × {written / full['bytes']:.3f} of the data, at "
            f"{written / full['seconds'] / 2**20:.0f} MiB/s; with 1 % changed × "
            f"{changes['written_bytes'] / written:.3f} of that, in {changes['seconds']:.1f} s"
        )
        sides = {
            "SET": partial(pipelined, keys, value_size),
            "restore": partial(restore, folder, "restore speed", keys),
            "import": partial(restore, folder, "import speed.rdb", keys),
        }
        compare(f"keys of {value_size} bytes", sides, ROUNDS.value, "rate")
        shutil.rmtree(folder / "speed")
        (folder / "speed.rdb").unlink()


def distance(folder: Path) -> None:
    """The relay needs CPU too, which counts against the distant side."""

    def timed(cluster: Cluster, line: str, is_far: bool) -> Sample:
        with delayed(cluster.first.port, ROUND_TRIP_SECONDS) as relay:
            return {
                "rate": 1 / run(folder, relay if is_far else cluster.first.port, line)["seconds"]
            }

    def restored(is_far: bool) -> Sample:
        with new_cluster(1) as cluster:
            return timed(cluster, "restore distance", is_far)

    def near_and_far(title: str, turn: Callable[[bool], Sample]) -> None:
        sides = {"near": partial(turn, False), "10 ms for each round trip": partial(turn, True)}
        compare(title, sides, ROUNDS.value, "rate")

    push = "-P 100 -r 1000000 RPUSH list " + "__rand_int__" * 17
    fillers: list[tuple[str, Callable[[Cluster], object]]] = [
        ("100 bytes", lambda cluster: fill(cluster, range(500_000), SMALL)),
        ("4 KiB", lambda cluster: fill(cluster, range(KEYS_500_MIB // 2), LARGE)),
        ("one list", lambda cluster: benchmark(cluster, 500_000, push)),
    ]
    for name, filler in size(fillers, fillers[2:]):
        with new_cluster(1) as cluster:
            filler(cluster)
            line = "backup create distance --full --keep 1"
            near_and_far(f"backups, {name}", partial(timed, cluster, line))
        near_and_far(f"restores, {name}", restored)
        shutil.rmtree(folder / "distance")


def memory(folder: Path) -> None:
    for keys in size([KEYS_500_MIB, 1_310_720], [KEYS_500_MIB]):
        with new_cluster(1) as cluster:
            tool = partial(run, folder, cluster.first.port)
            fill(cluster, range(keys), LARGE)
            runs = {"create": tool("backup create memory")}
            fill(cluster, range(0, keys, 100), LARGE)
            runs["create again"] = tool("backup create memory")
            cluster.first.process.terminate()
            cluster.first.process.wait(RUN_SECONDS)
            runs["from data"] = tool(f"backup create saved --from-data ../{cluster.folder.name}/1")
            shutil.rmtree(folder / "saved")
        with new_cluster(1) as cluster:
            runs["restore"] = run(folder, cluster.first.port, "restore memory")
        with new_cluster(1) as cluster:
            runs["export"] = run(folder, cluster.first.port, "export memory.rdb --backup memory")
            shutil.rmtree(folder / "memory")
            runs["import"] = run(folder, cluster.first.port, "import memory.rdb")
        (folder / "memory.rdb").unlink()
        peaks = ", ".join(f"{name} {it['peak_mib']:.0f}" for name, it in runs.items())
        print(f"{keys * LARGE // 2**20} MiB of values; peak MiB: {peaks}")


PARTS = {part.__name__: part for part in [clients, speed, distance, memory]}


def main(parts: list[str]) -> None:
    need_redis_tools()
    for part in parts:
        with launcher.folder() as folder:
            PARTS[part](folder)
