#!/usr/bin/env python3
"""What TLS and key patterns cost, and what a storm of handshakes does to a cluster.

Each comparison takes turns on one cluster. `storm` needs the program `handshakes` beside the
build: cargo build --profile dist -p coracle -p coracle-bench --bins

docs/operations/security.md explains the results.
"""

import argparse
import json
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from servers import Cluster, Machine, Sample

# Leaders spread, and the first segments of the log are made.
SETTLE_SECONDS = 6
# All links of a node are replaced.
RELOAD_SECONDS = 0.4
LOADS = [(command, size) for size in [100, 4096] for command in ["set", "get"]]
TLS = "--cacert certs/ca.crt"
HANDSHAKES_PER_SECOND = 1000
STORM_SECONDS = 20

Turn = Callable[[], Sample]


@dataclass(frozen=True)
class Bench:
    program: str
    earlier: str | None
    folder: Path
    port: int
    rounds: int
    seconds: int

    @contextmanager
    def machine(self) -> Iterator[Machine]:
        with (
            tempfile.TemporaryDirectory(dir=self.folder) as folder,
            Machine(Path(folder), self.port) as machine,
        ):
            yield machine

    def run(self, line: str) -> None:
        command = [self.program, *line.split()]
        subprocess.run(command, cwd=self.folder, stdout=subprocess.DEVNULL, check=True)

    def secure(self, machine: Machine, cluster: Cluster, peers: str) -> None:
        """Clients may use TLS or not, and `peers` says what nodes do."""
        settings = (
            f'tls.peers = "{peers}"\ntls.cert_file = "{self.folder}/certs/node.crt"\n'
            f'tls.key_file = "{self.folder}/certs/node.key"\n'
            f'tls.ca_file = "{self.folder}/certs/ca.crt"\n'
        )
        self.reload(machine, cluster, settings)

    def reload(self, machine: Machine, cluster: Cluster, settings: str) -> None:
        """Replaces the settings of an earlier call."""
        for n, process in enumerate(cluster.processes):
            file = machine.folder / f"{cluster.port + n}.toml"
            _, start, rest = file.read_text().partition("cluster =")
            file.write_text(settings + start + rest)
            process.send_signal(signal.SIGHUP)
        time.sleep(RELOAD_SECONDS)

    def load(self, cluster: Cluster, flags: str) -> Sample:
        before = cluster.cpu_seconds()
        self.run(
            f"load -u 127.0.0.1:{cluster.port} --keys 10000 --seconds {self.seconds} --warmup 0"
            f" --quiet --fail-on-error --json result.json {flags}"
        )
        result = json.loads((self.folder / "result.json").read_text())["load"]
        cpu_us = (cluster.cpu_seconds() - before) * 1e6 / (result["reads"] + result["writes"])
        return Sample(result["answers_per_second"], cpu_us, result["latency"]["p99_ms"])

    def compare(self, name: str, without: Turn, with_it: Turn) -> None:
        pairs = []
        for n in range(self.rounds):
            # The order changes, so that a drift of the machine favours neither.
            step = -1 if n % 2 else 1
            pairs.append([turn() for turn in [without, with_it][::step]][::step])
        rates = sorted(b.rate / a.rate for a, b in pairs)
        cpu = statistics.median(b.cpu_us / a.cpu_us for a, b in pairs)
        print(
            f"{name}: rate {statistics.median(rates):.2f} ({rates[0]:.2f} to {rates[-1]:.2f}) of"
            f" {statistics.median(a.rate for a, _ in pairs):,.0f}/s; CPU of the nodes {cpu:.2f}",
            flush=True,
        )


def tls(bench: Bench) -> None:
    for nodes in [1, 3]:
        with bench.machine() as machine:
            cluster = machine.coracle(bench.program, nodes)
            time.sleep(SETTLE_SECONDS)
            for command, size in LOADS:
                compare_tls(bench, machine, cluster, f"--command {command} --value-size {size}")


def compare_tls(bench: Bench, machine: Machine, cluster: Cluster, load: str) -> None:
    def turn(peers: str, flags: str) -> Sample:
        bench.secure(machine, cluster, peers)
        return bench.load(cluster, f"{load} {flags}")

    turn("accept", "--preload")
    name = f"TLS, {len(cluster.processes)} nodes, {load}"
    bench.compare(name, lambda: turn("accept", ""), lambda: turn("dial", TLS))


def patterns(bench: Bench) -> None:
    """The keys of the load match only the last of ten."""
    with bench.machine() as machine:
        cluster = machine.coracle(bench.program, 1)
        bench.reload(machine, cluster, f'peer_secret_file = "{bench.folder}/secret"\n')
        time.sleep(SETTLE_SECONDS)
        rules = ["on", ">password", "+@role-application", *(f"~key{n}:*" for n in range(9))]
        if cluster.call("ACL", "SETUSER", "ten", *rules, "~key:*") != "OK":
            sys.exit("error: the cluster takes no user")
        for command in ["set", "get"]:
            compare_users(bench, cluster, f"--command {command} --value-size 100")


def compare_users(bench: Bench, cluster: Cluster, load: str) -> None:
    bench.load(cluster, f"{load} --preload")
    user = f"{load} --user ten --requirepass-file password"
    name = f"ten patterns, {load}"
    bench.compare(name, lambda: bench.load(cluster, load), lambda: bench.load(cluster, user))


def off(bench: Bench) -> None:
    """Without TLS and users, against the build in `--earlier`."""
    if bench.earlier is None:
        return
    with bench.machine() as machine:
        clusters = [machine.coracle(program, 1) for program in [bench.earlier, bench.program]]
        time.sleep(SETTLE_SECONDS)
        for command, size in LOADS:
            compare_builds(bench, clusters, f"--command {command} --value-size {size}")


def compare_builds(bench: Bench, clusters: list[Cluster], load: str) -> None:
    for cluster in clusters:
        bench.load(cluster, f"{load} --preload")
    old, new = clusters
    bench.compare(f"off, {load}", lambda: bench.load(old, load), lambda: bench.load(new, load))


def storm(bench: Bench) -> None:
    with bench.machine() as machine:
        cluster = machine.coracle(bench.program, 3)
        for peers in ["accept", "dial"]:
            bench.secure(machine, cluster, peers)
        time.sleep(SETTLE_SECONDS)

        def leaders() -> int:
            return sum(it.read_text().count("new leader") for it in machine.folder.glob("*.log"))

        load = f"{TLS} --rate 2000 --value-size 100"
        long = Bench(bench.program, None, bench.folder, bench.port, 1, STORM_SECONDS)
        calm, before = long.load(cluster, load), leaders()
        numbers = [str(it) for it in [cluster.port, HANDSHAKES_PER_SECOND, STORM_SECONDS]]
        command = [str(Path(bench.program).with_name("handshakes")), "certs/ca.crt", *numbers]
        with subprocess.Popen(command, cwd=bench.folder, stdout=subprocess.PIPE) as clients:
            stormy = long.load(cluster, load)
            count = int(clients.communicate()[0])
        print(
            f"{count / STORM_SECONDS:.0f} handshakes/s: {leaders() - before} new leaders;"
            f" P99 of writes {stormy.p99_ms:.1f} ms, before {calm.p99_ms:.1f} ms",
            flush=True,
        )


def main() -> None:
    parts = {part.__name__: part for part in [tls, patterns, off, storm]}
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("names", nargs="*", default=list(parts), metavar="NAME", help=f"only: {' '.join(parts)}")
    add("--coracle", default="target/dist/coracle", help="the build (%(default)s)")
    add("--earlier", help="a build from before TLS and users, for `off`")
    add("--rounds", type=int, default=7, help="turns of each comparison (%(default)s)")
    add("--seconds", type=int, default=2, help="length of a turn (%(default)s)")
    add("--data", type=Path, default=Path("target"), help="where data is kept (%(default)s)")
    add("--port", type=int, default=7500, help="the first of sixty (%(default)s)")
    options = parser.parse_args()
    for name in set(options.names) - set(parts):
        parser.error(f"{name!r} is none of: {' '.join(parts)}")
    for program in [options.coracle, "redis-cli"]:
        if shutil.which(program) is None:
            parser.error(f"{program} is missing")
    program = os.path.abspath(shutil.which(options.coracle) or "")
    with tempfile.TemporaryDirectory(prefix="security-", dir=options.data) as folder:
        path, rounds = Path(folder).resolve(), options.rounds
        bench = Bench(program, options.earlier, path, options.port, rounds, options.seconds)
        bench.run("cert ca")
        bench.run("cert node 127.0.0.1 --name node")
        for name, text in [("secret", "the secret of the nodes"), ("password", "password")]:
            (path / name).touch(mode=0o600)
            (path / name).write_text(text)
        for name in options.names:
            parts[name](bench)


if __name__ == "__main__":
    main()
