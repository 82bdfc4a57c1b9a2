"""A cluster whose peer traffic moves in lockstep, so that CPUs and disks take no time.

Nodes listen on 127.0.0.1 and advertise 127.0.0.2, where a proxy has their peer ports. In each *hop*
it carries the bytes that wait on all links, and then waits until the nodes sleep. Two hops are a
round trip.
"""

import os
import re
import selectors
import socket
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from . import launcher, programs
from .launcher import HOST, Cluster
from .options import Missing, size

PROXY_HOST = "127.0.0.2"
MEMORY_DISK = Path("/dev/shm")
# A hop takes many milliseconds, and must not look like a slow node.
TICK_MS = 500
SEGMENT_MIB, LOG_MIB = 10, 40
# The threads that work for commands: cores, the kernel's workers, scripts and writers.
WORKERS = re.compile(r"\((core|iou|script|.*writ)")
AWAKE = re.compile(r"\) [RD]")


def dial(port: int) -> socket.socket:
    link = socket.create_connection((HOST, port), 30)
    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return link


def read(path: Path) -> str:
    """Nothing for a file of a thread that has ended."""
    with suppress(OSError), open(path, "rb", 0) as file:
        return (file.read(4096) or b"").decode()
    return ""


class Proxy:
    def __init__(self, stack: ExitStack) -> None:
        self.stack, self.selector = stack, stack.enter_context(selectors.DefaultSelector())
        # The links with bytes in each hop, added up.
        self.sends = 0

    def listen(self, port: int) -> None:
        self.watch(socket.create_server((PROXY_HOST, port)), None)

    def watch(self, source: socket.socket, sink: socket.socket | None) -> None:
        self.selector.register(
            self.stack.enter_context(source), selectors.EVENT_READ, (source, sink)
        )

    def link_count(self) -> int:
        return sum(key.data[1] is not None for key in self.selector.get_map().values()) // 2

    def carry(self) -> None:
        """Reads all links before it writes to any, or an answer could move in the same hop."""
        taken = []
        for source, sink in [key.data for key, _ in self.selector.select(0)]:
            if sink is None:
                self.accept(source)
            elif source.fileno() >= 0:
                taken.append((sink, self.take(source, sink)))
        for sink, chunk in taken:
            with suppress(OSError):
                sink.sendall(chunk)
                self.sends += 1

    def accept(self, listener: socket.socket) -> None:
        near = listener.accept()[0]
        near.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        try:
            far = dial(listener.getsockname()[1])
        except OSError:
            near.close()
            return
        self.watch(near, far)
        self.watch(far, near)

    def take(self, source: socket.socket, sink: socket.socket) -> bytes:
        with suppress(OSError):
            if chunk := source.recv(1 << 20):
                return chunk
        for end in (source, sink):
            self.selector.unregister(end)
            end.close()
        return b""


class Lockstep:
    def __init__(self, stack: ExitStack, nodes: int, cores: int) -> None:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-", dir=MEMORY_DISK))
        self.cluster, self.proxy, self.cores = Cluster(Path(folder)), Proxy(stack), nodes * cores
        self.tick_ms = size(TICK_MS, 100)
        ports = [[launcher.free_port(it) for it in (1, cores, cores, 1)] for _ in range(nodes)]
        self.core_port, self.admin_ports = ports[0][1], [it[3] for it in ports]
        flags = [f"--node={n}={PROXY_HOST}:{a}/{b}/{c}" for n, (a, b, c, _) in enumerate(ports, 1)]
        flags += ["--cluster=bench", f"--bind={HOST}", "--pin=off", "--shard-count=64"]
        flags += [f"--core-count={cores}", f"--raft-tick-ms={self.tick_ms}"]
        flags += [f"--wal-segment-size={SEGMENT_MIB}MiB", f"--wal-max-size={LOG_MIB}MiB"]
        for n, (plain, _, peer, admin) in enumerate(ports, 1):
            for core in range(cores):
                self.proxy.listen(peer + core)
            own = [f"--id={n}", f"--data-dir={folder}/{n}", f"--admin-port={admin}"]
            stack.callback(self.cluster.add([programs.coracle(), "node", *flags, *own], plain).kill)
        self.cluster.until("the shards to be in place", self.is_in_place)

    def is_in_place(self) -> bool:
        for _ in range(50):
            self.proxy.carry()
            time.sleep(0.01)
        servers = self.cluster.servers
        return all(
            it["coracle_health"] == "ok"
            and it["coracle_feature_level"] != "0"
            and it["coracle_groups_with_preferred_leader"] == it["coracle_groups"]
            for it in (server.info("INFO cluster") for server in servers)
        ) and all(server.is_up() for server in servers)

    def hop(self) -> None:
        self.settle()
        self.proxy.carry()
        self.settle()

    def files(self, pattern: str) -> list[Path]:
        folders = (Path(f"/proc/{it.process.pid}") for it in self.cluster.servers)
        return [path for folder in folders for path in folder.glob(pattern)]

    def settle(self) -> None:
        """Waits until all threads sleep, twice in a row: one may have woken another."""
        threads = [it / "stat" for it in self.files("task/*")]
        threads, quiet_looks = [it for it in threads if WORKERS.search(read(it))], 0
        while quiet_looks < 2:
            quiet_looks += 1
            for thread in threads:
                while AWAKE.search(read(thread)):
                    quiet_looks = 0
                    time.sleep(0.002)

    def wakes(self) -> int:
        """How often one thread has woken another."""
        text = "".join(map(read, self.files("fdinfo/*")))
        return sum(int(it, 16) for it in re.findall(r"eventfd-count: *(\w+)", text))

    def by_core(self, metric: str) -> list[int]:
        # Cores publish their counts with each tick.
        time.sleep(self.tick_ms / 1000)
        opener, text = urllib.request.build_opener(urllib.request.ProxyHandler({})), ""
        for port in self.admin_ports:
            with opener.open(f"http://{HOST}:{port}/metrics", timeout=30) as answer:
                text += answer.read().decode()
        return [int(it) for it in re.findall(rf"^coracle_{metric}{{.*}} (\d+)", text, re.M)]


@contextmanager
def lockstep(nodes: int, cores: int) -> Iterator[Lockstep]:
    needed_mib = 2 * LOG_MIB * nodes * cores
    disk = os.statvfs(MEMORY_DISK) if MEMORY_DISK.is_dir() else None
    if disk is None or disk.f_bavail * disk.f_frsize < needed_mib << 20:
        raise Missing(
            f"the logs need {needed_mib} MiB in {MEMORY_DISK}; enlarge it, or set --shapes"
        )
    with ExitStack() as stack:
        yield Lockstep(stack, nodes, cores)
