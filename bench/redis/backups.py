#!/usr/bin/env python3
"""What backups cost clients, how large they are, and how fast and lean the tools are.

Values are random, so they do not compress. `memory` needs 25 GiB of disk.
docs/operations/backup.md explains the results.
"""

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from delay import delayed
from servers import Cluster, Machine

LARGE = 4096
SMALL = 100
# Keys with values of 4 KiB.
KEYS_500_MIB = 128_000
# Leaders spread, and the first segments of the log are made.
SETTLE_SECONDS = 6
SAMPLE_SECONDS = 0.01
ROUND_TRIP_SECONDS = 0.01


@dataclass(frozen=True)
class Run:
    result: Any
    seconds: float
    peak_mib: float


@dataclass(frozen=True)
class Bench:
    program: str
    folder: Path
    port: int
    rounds: int

    @contextmanager
    def cluster(self, nodes: int, *flags: str) -> Iterator[Cluster]:
        """An empty one."""
        with (
            tempfile.TemporaryDirectory(dir=self.folder) as folder,
            Machine(Path(folder), self.port) as machine,
        ):
            cluster = machine.coracle(self.program, nodes, flags=flags)
            cluster.call("FLUSHALL")
            time.sleep(SETTLE_SECONDS)
            yield cluster

    def start(self, cluster: Cluster, line: str) -> subprocess.Popen[bytes]:
        flags = ["--endpoints", f"127.0.0.1:{cluster.port}", "-o", "json"]
        command = [self.program, *line.split(), *flags]
        return subprocess.Popen(command, cwd=self.folder, stdout=subprocess.PIPE)

    def run(self, cluster: Cluster, line: str) -> Run:
        began, peak_mib = time.monotonic(), 0.0
        with self.start(cluster, line) as tool:
            while True:
                try:
                    output, _ = tool.communicate(timeout=SAMPLE_SECONDS)
                    break
                except subprocess.TimeoutExpired:
                    peak_mib = max(peak_mib, anonymous_mib(tool.pid))
        if tool.returncode != 0:
            sys.exit(f"error: coracle {line} has failed")
        return Run(json.loads(output), time.monotonic() - began, peak_mib)


def anonymous_mib(pid: int) -> float:
    """Mapped files do not count, because the kernel takes their pages back when it needs them."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith("RssAnon:")) / 1024


def fill(cluster: Cluster, keys: range, size: int) -> None:
    command = ["redis-cli", "-p", str(cluster.port), "--pipe"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as pipe:
        assert pipe.stdin
        for key in keys:
            head = b"*3\r\n$3\r\nSET\r\n$16\r\nold:%012d\r\n$%d\r\n" % (key, size)
            pipe.stdin.write(head + os.urandom(size) + b"\r\n")
    if pipe.returncode != 0:
        sys.exit("error: the cluster has refused a write")


def clients(bench: Bench) -> None:
    """`redis-benchmark` stops at the first error, and so does this."""
    loads = {
        "SET": (150_000, "-r 100000 -d 64 -t set"),
        "SET, 4 KiB": (80_000, "-r 20000 -d 4096 -t set"),
        "GET": (300_000, "-r 100000 -t get"),
    }
    with bench.cluster(3) as cluster:
        fill(cluster, range(KEYS_500_MIB), LARGE)
        for name, (requests, options) in loads.items():
            arguments = ["-c", "50", *options.split()]
            cluster.load(requests, arguments)
            bench.run(cluster, "backup create clients --keep 1")
            for kind in ["--full --every 1ms", "--every 1s"]:
                rates, tails = [], []
                for _ in range(bench.rounds):
                    alone = cluster.load(requests, arguments)
                    with bench.start(cluster, f"backup create clients --keep 1 {kind}") as tool:
                        beside = cluster.load(requests, arguments)
                        if tool.poll() is not None:
                            sys.exit("error: the backup has failed")
                        tool.kill()
                    rates.append(beside.rate / alone.rate)
                    tails.append(beside.p99_ms / alone.p99_ms)
                rate, tail = statistics.median(rates), statistics.median(tails)
                print(f"{name:11} {kind:19} rate × {rate:.2f}, P99 × {tail:.2f}", flush=True)
    shutil.rmtree(bench.folder / "clients")


def speed(bench: Bench) -> None:
    for size, keys in [(SMALL, 1_000_000), (LARGE, KEYS_500_MIB)]:
        with bench.cluster(1) as cluster:
            fill(cluster, range(keys), size)
            full = bench.run(cluster, "backup create speed")
            bench.run(cluster, "export speed.rdb --backup speed")
            fill(cluster, range(0, keys, 100), size)
            changes = bench.run(cluster, "backup create speed")
        written = full.result["written_bytes"]
        print(
            f"{size} bytes: a full backup × {written / full.result['bytes']:.3f} of the data, at "
            f"{written / full.seconds / 2**20:.0f} MiB/s; with 1 % changed × "
            f"{changes.result['written_bytes'] / written:.3f} of that, in {changes.seconds:.1f} s"
        )
        pipelined = f"-c 50 -P 16 -r 1000000000 -d {size} -t set".split()
        ratios: dict[str, list[float]] = {"restore speed": [], "import speed.rdb": []}
        for _ in range(bench.rounds):
            with bench.cluster(3, "--pipeline-order=bucket") as cluster:
                rate = cluster.load(keys, pipelined).rate
            for line, all_rounds in ratios.items():
                with bench.cluster(3) as cluster:
                    all_rounds.append(keys / bench.run(cluster, line).seconds / rate)
        for line, all_rounds in ratios.items():
            print(f"  {line.split()[0]} × {statistics.median(all_rounds):.2f} of SET", flush=True)
        shutil.rmtree(bench.folder / "speed")
        (bench.folder / "speed.rdb").unlink()


def distance(bench: Bench) -> None:
    """The relay needs CPU too, which counts against the distant side."""

    def seconds(cluster: Cluster, line: str, is_far: bool) -> float:
        with delayed(cluster.port, ROUND_TRIP_SECONDS) as port:
            return bench.run(replace(cluster, port=port) if is_far else cluster, line).seconds

    def one_list(cluster: Cluster) -> None:
        cluster.load(500_000, ["-P", "100", "-r", "1000000", "RPUSH", "list", "__rand_int__" * 17])

    fillers: dict[str, Callable[[Cluster], None]] = {
        "100 bytes": lambda cluster: fill(cluster, range(500_000), SMALL),
        "4 KiB": lambda cluster: fill(cluster, range(KEYS_500_MIB // 2), LARGE),
        "one list": one_list,
    }
    for name, filler in fillers.items():
        ratios: dict[str, list[float]] = {"backup": [], "restore": []}
        with bench.cluster(1) as cluster:
            filler(cluster)
            line = "backup create distance --full --keep 1"
            for _ in range(bench.rounds):
                near, far = (seconds(cluster, line, is_far) for is_far in [False, True])
                ratios["backup"].append(near / far)
        for _ in range(bench.rounds):
            took = []
            for is_far in [False, True]:
                with bench.cluster(1) as cluster:
                    took.append(seconds(cluster, "restore distance", is_far))
            ratios["restore"].append(took[0] / took[1])
        shutil.rmtree(bench.folder / "distance")
        rates = ", ".join(f"{tool} × {statistics.median(it):.2f}" for tool, it in ratios.items())
        print(f"{name}, 10 ms for each round trip: {rates}", flush=True)


def memory(bench: Bench) -> None:
    for keys in [KEYS_500_MIB, 1_310_720]:
        with bench.cluster(1) as cluster:
            fill(cluster, range(keys), LARGE)
            runs = {"create": bench.run(cluster, "backup create memory")}
            fill(cluster, range(0, keys, 100), LARGE)
            runs["create again"] = bench.run(cluster, "backup create memory")
            cluster.processes[0].terminate()
            cluster.processes[0].wait()
            data = next(bench.folder.glob(f"*/{cluster.port}")).relative_to(bench.folder)
            runs["from data"] = bench.run(cluster, f"backup create saved --from-data {data}")
            shutil.rmtree(bench.folder / "saved")
        with bench.cluster(1) as cluster:
            runs["restore"] = bench.run(cluster, "restore memory")
        with bench.cluster(1) as cluster:
            runs["export"] = bench.run(cluster, "export memory.rdb --backup memory")
            shutil.rmtree(bench.folder / "memory")
            runs["import"] = bench.run(cluster, "import memory.rdb")
        (bench.folder / "memory.rdb").unlink()
        peaks = ", ".join(f"{name} {run.peak_mib:.0f}" for name, run in runs.items())
        print(f"{keys * LARGE // 2**20} MiB of values; peak MiB: {peaks}", flush=True)


def main() -> None:
    parts = {part.__name__: part for part in [clients, speed, distance, memory]}
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("names", nargs="*", default=list(parts), metavar="NAME", help=f"only: {' '.join(parts)}")
    add("--coracle", default="target/dist/coracle", help="the build (%(default)s)")
    add("--rounds", type=int, default=3, help="turns of each comparison (%(default)s)")
    add("--data", type=Path, default=Path("target"), help="where data is kept (%(default)s)")
    add("--port", type=int, default=7500, help="the first of thirty (%(default)s)")
    options = parser.parse_args()
    for name in set(options.names) - set(parts):
        parser.error(f"{name!r} is none of: {' '.join(parts)}")
    for program in [options.coracle, "redis-benchmark", "redis-cli"]:
        if shutil.which(program) is None:
            parser.error(f"{program} is missing")
    program = os.path.abspath(shutil.which(options.coracle) or "")
    with tempfile.TemporaryDirectory(prefix="backups-", dir=options.data) as folder:
        for name in options.names:
            parts[name](Bench(program, Path(folder).resolve(), options.port, options.rounds))


if __name__ == "__main__":
    main()
