"""Starts clusters on this machine, on free ports and in temporary folders, and stops them."""

import json
import os
import random
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import TypeVar

from . import programs
from .options import Option, fail, pause, size
from .programs import Command

T = TypeVar("T")

HOST = "127.0.0.1"
START_SECONDS = 120

DATA = Option("data", "", "a folder on the disk to measure; the target directory if not given")
PORT = Option("port", 0, "use the free ports from this one on; any if it is 0", least=0)

SYNCED = ("--appendonly", "yes", "--appendfsync", "always")


@contextmanager
def folder() -> Iterator[Path]:
    """A temporary folder in DATA. If DATA has to be made, it is removed too."""
    parent = Path(DATA.value or programs.TARGET).resolve()
    with ExitStack() as stack:
        if DATA.value and not parent.exists():
            stack.callback(parent.rmdir)
        parent.mkdir(parents=True, exist_ok=True)
        yield Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-", dir=parent)))


@cache
def candidate_ports() -> Iterator[int]:
    # Linux gives the ports from 32768 on to outgoing connections.
    return iter(range(PORT.value or random.randrange(18_000, 30_000), 65_536))


def free_port(count: int = 1) -> int:
    """The first of `count` free ports in a row. No port is returned twice."""
    found = 0
    for port in candidate_ports():
        try:
            socket.create_server((HOST, port)).close()
            found += 1
        except OSError:
            found = 0
        if found == count:
            return port - count + 1
    fail("no port is free: choose a lower PORT")


@dataclass
class Server:
    command: Command
    log: Path
    port: int
    process: subprocess.Popen[bytes] = field(init=False)

    def start(self, **variables: str) -> None:
        with self.log.open("ab") as log:
            words, env = [str(word) for word in self.command], os.environ | variables
            self.process = subprocess.Popen(words, stdout=log, stderr=log, env=env)

    def kill(self) -> None:
        """The data is thrown away, so an orderly shutdown would only take time."""
        self.process.kill()
        self.process.wait()

    @property
    def endpoint(self) -> str:
        return f"{HOST}:{self.port}"

    def call(self, line: str) -> str:
        """Sends an inline command, whose reply must not be an array. An error keeps its `-`."""
        with socket.create_connection((HOST, self.port), 60) as link, link.makefile("rb") as reply:
            link.sendall(f"{line}\r\n".encode())
            head = reply.readline().decode().strip()
            return reply.read(int(head[1:])).decode() if head[:1] == "$" else head.lstrip("+:")

    def info(self, command: str = "INFO") -> dict[str, str]:
        return dict(it.split(":", 1) for it in self.call(command).splitlines() if ":" in it)

    def number(self, name: str) -> int:
        return int(self.info()[name])

    def is_up(self) -> bool:
        """Another program may have taken the port, and must get no writes."""
        return self.info("INFO server").get("process_id") == str(self.process.pid)

    def cpu_seconds(self) -> float:
        """By the clock that clock_getcpuclockid(3) names. `/proc` counts in steps of 10 ms."""
        return time.clock_gettime(~self.process.pid << 3 | 2)

    def resident_mib(self) -> float:
        return memory_mib(self.process.pid, "VmRSS")


def memory_mib(pid: int, name: str) -> float:
    """A line of `/proc/PID/status`; 0 for a process that is ending."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith(f"{name}:")) / 1024


@dataclass
class Cluster:
    folder: Path
    servers: list[Server] = field(default_factory=list)
    # Where Redis Cluster clients connect; only Coracle has them.
    core_endpoints: list[str] = field(default_factory=list)
    # The words before the command of each server that is added.
    prefix: Command = ()

    @property
    def first(self) -> Server:
        return self.servers[0]

    def add(self, command: Command, port: int) -> Server:
        server = Server(
            [*self.prefix, *command], self.folder / f"{len(self.servers) + 1}.log", port
        )
        server.start()
        self.servers.append(server)
        return server

    def alive(self) -> list[Server]:
        return [it for it in self.servers if it.process.returncode is None]

    def cpu_seconds(self) -> float:
        return sum(it.cpu_seconds() for it in self.alive())

    def cpu_percents(self, seconds: float) -> list[float]:
        """Waits so long, and returns the share of one CPU that each server has used."""
        began, before = time.monotonic(), [it.cpu_seconds() for it in self.servers]
        pause(seconds)
        used = (it.cpu_seconds() - old for it, old in zip(self.servers, before, strict=True))
        return [100 * it / (time.monotonic() - began) for it in used]

    def until(self, what: str, check: Callable[[], T | None], seconds: float = START_SECONDS) -> T:
        """Waits for a true result of `check`. Fails at once if a server ends."""

        def checked() -> T | None:
            for server in self.alive():
                if server.process.poll() is not None:
                    fail(f"the server on port {server.port} has ended:\n{self.logs()}")
            return check()

        result = programs.within(seconds, checked, every=0.05)
        return result or fail(f"waited {seconds} s for {what}:\n{self.logs()}")

    def logs(self) -> str:
        return "\n".join(it.log.read_text(errors="replace")[-1000:] for it in self.servers)

    def until_led(self) -> None:
        """Waits until every node of Coracle sees every shard led where it should be."""

        def is_led(node: Server) -> bool:
            info = node.info("CLUSTER INFO")
            shards = info.get("coracle_groups", "0")
            return shards != "0" and info["coracle_groups_with_preferred_leader"] == shards

        self.until("leaders", lambda: all(it.is_up() and is_led(it) for it in self.servers))

    def until_colocated(self) -> None:
        """Waits until every node of Coracle has the feature level of colocated databases."""
        self.until(
            "database 100", lambda: all(it.call("MOVE nothing 100") == "0" for it in self.servers)
        )

    def without_database_100(self) -> Server:
        """The last node without a replica of shard 0, which has that database."""
        config = json.loads(self.first.call("KV.CONFIG GET"))
        replicas = config["sets"][str(config["shards"][0])]
        return [it for n, it in enumerate(self.servers, 1) if n not in replicas][-1]


@contextmanager
def empty(prefix: Command = ()) -> Iterator[Cluster]:
    """A cluster to which the caller adds servers."""
    with folder() as path:
        cluster = Cluster(path, prefix=prefix)
        try:
            yield cluster
        finally:
            # All at once, because each takes a while to end.
            for server in cluster.servers:
                with suppress(ProcessLookupError):
                    server.process.kill()
            for server in cluster.servers:
                server.process.wait()


def add_nodes(
    cluster: Cluster,
    count: int,
    settings: Sequence[str] = (),
    program: str = "",
    cores: int = 1,
    admin_ports: Sequence[int] = (),
) -> None:
    """The first nodes found the cluster, and later ones join it as spares.

    `settings` are lines of TOML. Node N has the file `N.toml` and the data directory `N`.
    """
    cpus, known = sorted(os.sched_getaffinity(0)), len(cluster.servers)
    ids = range(known + 1, known + count + 1)
    ports = {n: (free_port(), free_port(cores), free_port(cores)) for n in ids}
    table = '[[nodes]]\nid = {}\nhost = "{}"\nport = {}\ncore_port = {}\npeer_port = {}'
    for n in ids:
        data = cluster.folder / str(n)
        pinned = [cpus[((n - 1) * cores + core) % len(cpus)] for core in range(cores)]
        lines = ['cluster = "bench"', f"id = {n}", f'data_dir = "{data}"', f"cores = {pinned}"]
        lines += [f"admin_port = {admin_ports[n - 1]}"] if admin_ports else []
        lines += [f'join = ["{cluster.first.endpoint}"]'] if known else []
        lines += [
            *settings,
            *(table.format(it, HOST, *ports[it]) for it in ([n] if known else ids)),
        ]
        file = data.with_suffix(".toml")
        file.write_text("\n".join(lines) + "\n")
        cluster.add([program or programs.coracle(), "node", "--config", file], ports[n][0])
        cluster.core_endpoints += [] if known else [f"{HOST}:{ports[n][1]}"]


@contextmanager
def coracle(
    count: int = 3,
    settings: Sequence[str] = (),
    program: str = "",
    cores: int = 1,
    admin_ports: Sequence[int] = (),
) -> Iterator[Cluster]:
    """Nodes with default settings, apart from `settings`."""
    with empty() as cluster:
        add_nodes(cluster, count, settings, program, cores, admin_ports)
        cluster.until_led()
        yield cluster


def layout(shards: int, leaders: str) -> list[str]:
    """The settings for so many shards. Without `leaders`, all nodes lead."""
    return [f"shard_count = {size(shards, min(shards, 8))}", f"raft.leaders = [{leaders}]"]


@contextmanager
def redis(count: int = 1, flags: Sequence[str] = SYNCED, prefix: Command = ()) -> Iterator[Cluster]:
    """By default each write is synced before its reply. The primary waits for no replica."""
    program = programs.need(programs.REDIS.value, "install redis-server, or set REDIS")
    with empty(prefix) as cluster:
        for n in range(count):
            port, data = free_port(), cluster.folder / str(n + 1)
            data.mkdir()
            command = [program, "--bind", HOST, "--port", port, "--dir", data, "--save", "", *flags]
            command += ["--repl-diskless-sync-delay", 0]
            command += ["--replicaof", HOST, cluster.first.port] if n > 0 else []
            cluster.add(command, port)
        cluster.until("Redis", lambda: all(it.is_up() for it in cluster.servers))
        cluster.until("replicas", lambda: cluster.first.number("connected_slaves") == count - 1)
        yield cluster


def settle() -> None:
    """Waits while new nodes make the first segments of their logs."""
    pause(6)
