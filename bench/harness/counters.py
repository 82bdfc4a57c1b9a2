"""Servers whose syncs, instructions, cache misses, allocations and log bytes can be counted."""

import mmap
import re
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from . import hot_code, launcher
from .launcher import Cluster, Server
from .options import fail
from .programs import ROOT, need, output

# The words of `Shared` in the preloaded library.
SYNC_US, STOPS_CLOCK, SYNCS, SLEPT_US = range(4)
# Those of the C library, mimalloc, jemalloc and Redis.
ALLOCATOR = re.compile(r"(_?mi_\w*|je_|z|ztry|)(m|c|z|re)alloc")
# With io_uring there is no call to intercept. A tick must outlast a sync, and periodic work
# belongs to no command.
SETTINGS = ['io = "epoll"', 'pin = "off"', 'wal.direct_io = "off"', "raft.check_interval = 0"]
REDIS_FLAGS = [*launcher.SYNCED, "--auto-aof-rewrite-percentage", "0", "--hz", "2"]
# Under valgrind the speed of the machine would decide how many commands enter the slow log.
SETTINGS += [f"slowlog_log_slower_than = {10**9}"]
REDIS_FLAGS += ["--slowlog-log-slower-than", str(10**9)]
# Size, ways and line. Otherwise callgrind imitates the caches of the machine.
CACHES = ["--cache-sim=yes", "--I1=32768,8,64", "--D1=32768,8,64", "--LL=8388608,16,64"]


@dataclass(frozen=True, order=True)
class Shape:
    """A cluster of Coracle, or Redis if it has no nodes."""

    nodes: int
    cores: int = 1
    # With 0, each core has one.
    shards: int = 0

    @staticmethod
    def parse(text: str) -> "Shape | None":
        """`3` is three nodes, `3x2` has two cores in each, and `3/64` has 64 shards."""
        found = re.fullmatch(r"(\d+)(?:x([1-9]\d*))?(?:/(\d+))?", text.strip())
        return found and Shape(int(found[1]), int(found[2] or 1), int(found[3] or 0))

    @property
    def has_one_log(self) -> bool:
        return self.cores == 1 and self.shards == 0

    def __str__(self) -> str:
        cores = f" of {self.cores} cores" * (self.cores > 1)
        shards = f", {self.shards} shards" * (self.shards > 0)
        return f"{self.nodes} node{'s' * (self.nodes > 1)}{cores}{shards}"


@dataclass
class Counted:
    cluster: Cluster
    folder: Path
    words: memoryview
    # The hot functions of each server in each call of `costs`.
    profiles: list[set[str]] = field(default_factory=list)

    def in_syncs(self, sync_ms: int, seconds_of: Callable[[], float]) -> float:
        """Makes syncs so slow that nothing else counts, and expresses a time in them."""
        self.words[SYNC_US], self.words[SYNCS], self.words[SLEPT_US] = 1000 * sync_ms, 0, 0
        seconds = seconds_of()
        syncs, slept_us = self.words[SYNCS], self.words[SLEPT_US]
        self.words[SYNC_US] = 0
        return 1e6 * seconds / max(slept_us / max(syncs, 1), 1000 * sync_ms)

    def costs(self, act: Callable[[], int]) -> dict[str, float]:
        """The costs of each of the operations that `act` reports.

        `busiest` is the instructions of one thread. The others are sums over all servers.
        """
        self.tell_callgrind("instrumentation", "on")
        before = sum(map(log_bytes, self.cluster.servers))
        self.tell_callgrind("zero")
        count = act()
        self.tell_callgrind("dump")
        sums = Counter(log_bytes=sum(map(log_bytes, self.cluster.servers)) - before)
        for server in self.cluster.servers:
            dumps = list(self.folder.glob(f"profile.{server.process.pid}.*"))
            if not dumps:
                fail(f"callgrind has written no profile:\n{self.cluster.logs()}")
            all_calls: Counter[tuple[str, str]] = Counter()
            for dump in dumps:
                totals, calls = read_profile(dump.read_text(errors="replace"))
                sums.update(totals, allocations=allocations(calls))
                sums["busiest"] = max(sums["busiest"], totals["instructions"])
                all_calls.update(calls)
                dump.unlink()
            self.profiles.append(hot_code.of_calls(all_calls, count))
        return {name: value / count for name, value in sums.items()}

    def tell_callgrind(self, *words: str) -> None:
        for server in self.cluster.servers:
            output(["vgdb", f"--pid={server.process.pid}", *words])


@contextmanager
def counted(shape: Shape, has_callgrind: bool) -> Iterator[Counted]:
    with ExitStack() as stack:
        folder = stack.enter_context(launcher.folder())
        library, shared = folder / "preload.so", folder / "shared"
        flags = ["--edition=2024", "--crate-type=cdylib", "-O", "-o", library]
        output([need("rustc"), *flags, ROOT / "bench/examples/preload.rs"])
        shared.write_bytes(bytes(mmap.PAGESIZE))
        file = stack.enter_context(shared.open("r+b"))
        words = memoryview(mmap.mmap(file.fileno(), 0)).cast("Q")
        words[STOPS_CLOCK] = has_callgrind and shape.nodes > 0
        prefix = ["env", f"LD_PRELOAD={library}", f"COUNTS_FILE={shared}"]
        if has_callgrind:
            prefix += [need("valgrind"), "--tool=callgrind", "--instr-atstart=no"]
            prefix += ["--fair-sched=yes", "--compress-strings=no", "--demangle=no", *CACHES]
            prefix += ["--separate-threads=yes", f"--callgrind-out-file={folder}/profile.%p"]
        if shape.nodes == 0:
            cluster = stack.enter_context(launcher.redis(1, REDIS_FLAGS, prefix))
        else:
            cluster = stack.enter_context(launcher.empty(prefix))
            tick = f"raft.tick_ms = {500 if has_callgrind else 250}"
            settings = [*SETTINGS, "checkpoint.period = 86400", tick]
            if shape.shards > 0:
                settings += launcher.layout(shape.shards, "")
            elif shape.cores > 1:
                # Where the clients would draw them after a while.
                settings += ["raft.leaders = [1]"]
            launcher.add_nodes(cluster, shape.nodes, settings, cores=shape.cores)
            cluster.until_led()
            cluster.until_colocated()
        yield Counted(cluster, folder, words)


def log_bytes(server: Server) -> int:
    """What the threads of Coracle's log have written, or else the length of Redis's file."""
    threads = Path(f"/proc/{server.process.pid}/task").iterdir()
    writers = [it for it in threads if (it / "comm").read_text().startswith("file-writer")]
    if not writers:
        return server.number("aof_current_size")
    return sum(int((it / "io").read_text().split("wchar:")[1].split()[0]) for it in writers)


def read_profile(text: str) -> tuple[dict[str, int], Counter[tuple[str, str]]]:
    """The totals, and the calls by caller and callee."""
    totals, caller, callee = {}, "", ""
    calls: Counter[tuple[str, str]] = Counter()
    # A quote begins the depth of a recursion.
    for name, rest in re.findall(r"^(fn=|cfn=|calls=|totals: )([^'\n]*)", text, re.MULTILINE):
        if name == "fn=":
            caller = rest
        elif name == "cfn=":
            callee = rest
        elif name == "calls=":
            calls[caller, callee] += int(rest.split()[0])
        else:
            # Zeros at the end are left out.
            numbers = [*map(int, rest.split()), 0, 0, 0]
            totals["instructions"], totals["code_misses"] = numbers[0], numbers[3]
    return totals, calls


def allocations(calls: Counter[tuple[str, str]]) -> int:
    """The calls of an allocator's functions from outside of the allocator."""
    return sum(
        count
        for (caller, callee), count in calls.items()
        if ALLOCATOR.match(callee) and not re.match(rf"_?mi_|je_|{ALLOCATOR.pattern}", caller)
    )
