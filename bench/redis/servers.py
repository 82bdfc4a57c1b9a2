"""Clusters of Coracle and of Redis on this machine, and `redis-benchmark` on them."""

import csv
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

# Ports of one cluster: three for each of at most nine nodes.
PORTS = 30
START_SECONDS = 60
LOAD_SECONDS = 300


@dataclass(frozen=True)
class Sample:
    rate: float
    # Of all servers together, per request.
    cpu_us: float
    p99_ms: float


@dataclass(frozen=True)
class Cluster:
    """Clients connect to the first process only."""

    port: int
    processes: list[subprocess.Popen[bytes]]

    def call(self, *words: str) -> str:
        command = ["redis-cli", "-p", str(self.port), *words]
        done = subprocess.run(command, capture_output=True, text=True, timeout=START_SECONDS)
        return done.stdout.strip()

    def load(self, requests: int, arguments: list[str]) -> Sample:
        command = ["redis-benchmark", "-p", str(self.port), "--csv", "-n", str(requests)]
        before = self.cpu_seconds()
        done = subprocess.run(
            command + arguments, capture_output=True, text=True, timeout=LOAD_SECONDS
        )
        if done.returncode != 0:
            sys.exit(f"error: redis-benchmark failed on port {self.port}: {done.stderr.strip()}")
        *_, row = csv.DictReader(done.stdout.splitlines())
        cpu_us = (self.cpu_seconds() - before) * 1e6 / requests
        return Sample(float(row["rps"]), cpu_us, float(row["p99_latency_ms"]))

    def cpu_seconds(self) -> float:
        stats = (Path(f"/proc/{it.pid}/stat").read_text() for it in self.processes)
        user_and_system = (stat.rpartition(")")[2].split()[11:13] for stat in stats)
        return sum(int(ticks) for it in user_and_system for ticks in it) / os.sysconf("SC_CLK_TCK")

    def resident_bytes(self) -> int:
        pages = Path(f"/proc/{self.processes[0].pid}/statm").read_text().split()[1]
        return int(pages) * os.sysconf("SC_PAGE_SIZE")


class Machine(ExitStack):
    """Starts clusters, and stops them at the end of its `with`."""

    def __init__(self, folder: Path, port: int) -> None:
        super().__init__()
        self.folder, self.next_port = folder, port

    def coracle(
        self,
        program: str,
        count: int,
        admin_ports: Sequence[int] = (),
        flags: Sequence[str] = (),
        cores: int = 1,
    ) -> Cluster:
        """Default settings apart from `flags`. All nodes together may have ten cores."""
        port, cpus = self.take_ports(), sorted(os.sched_getaffinity(0))
        nodes = "".join(
            f'[[nodes]]\nid = {n + 1}\nhost = "127.0.0.1"\nport = {port + n}\n'
            f"core_port = {port + 10 + n * cores}\npeer_port = {port + 20 + n * cores}\n"
            for n in range(count)
        )
        processes = []
        for n in range(count):
            file = self.folder / f"{port + n}.toml"
            pinned = [cpus[(n * cores + core) % len(cpus)] for core in range(cores)]
            own = f"id = {n + 1}\ncores = {pinned}\n"
            own += f"admin_port = {admin_ports[n]}\n" if admin_ports else ""
            file.write_text(f'cluster = "bench"\n{own}{nodes}')
            paths = ["--config", str(file), "--data-dir", str(file.with_suffix(""))]
            processes.append(self.start(port + n, [program, "node", *paths, *flags]))
        return self.when_serving(Cluster(port, processes))

    def redis(self, program: str, count: int) -> Cluster:
        """Every write is synced before its reply. The primary does not wait for its replicas."""
        port, processes = self.take_ports(), []
        for n in range(count):
            folder = self.folder / str(port + n)
            folder.mkdir()
            command = [program, "--bind", "127.0.0.1", "--port", str(port + n), "--save", ""]
            command += ["--dir", str(folder), "--appendonly", "yes", "--appendfsync", "always"]
            command += ["--repl-diskless-sync-delay", "0"]
            command += ["--replicaof", "127.0.0.1", str(port)] if n > 0 else []
            processes.append(self.start(port + n, command))
        return self.when_serving(Cluster(port, processes))

    def take_ports(self) -> int:
        self.next_port += PORTS
        return self.next_port - PORTS

    def start(self, port: int, command: list[str]) -> subprocess.Popen[bytes]:
        with (self.folder / f"{port}.log").open("wb") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log)
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def when_serving(self, cluster: Cluster) -> Cluster:
        # Keys in all shards.
        pairs = [word for n in range(400) for word in (f"start:{n}", "v")]
        for _ in range(START_SECONDS):
            time.sleep(1)
            # Whatever else has the port must get no command.
            for n, process in enumerate(cluster.processes):
                if process.poll() is not None:
                    log = (self.folder / f"{cluster.port + n}.log").read_text(errors="replace")
                    sys.exit(f"error: the server on port {cluster.port + n} has ended:\n{log}")
            if cluster.call("MSET", *pairs) == "OK":
                return cluster
        sys.exit(f"error: port {cluster.port} takes no writes after {START_SECONDS} s")
