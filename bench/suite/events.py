"""What key events cost writes, and how soon `expired` comes.

With --old, an earlier build takes part.
"""

import socket
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial

from harness import launcher, options
from harness.launcher import HOST, Cluster
from harness.loads import CLOSED, FILL, SINGLE, benchmark
from harness.options import Option, fail, size
from harness.turns import Sample, compare, report

from .builds import other_build

ROUNDS = options.rounds(7)
OLD = Option("old", "", "an earlier build to compare with")
MORE_OPTIONS = [FILL]
Load = Callable[[Cluster], Sample]
SCRIPT = ["EVAL", "return redis.call('INCR', KEYS[1])", "1", "count:__rand_int__"]
LOADS: dict[str, Load] = {
    "writes of 4 KiB, 256 in flight": CLOSED.run,
    "writes of 100 bytes, 50 clients": SINGLE.but(value_size=100).run,
    "scripts, 50 clients": lambda cluster: benchmark(cluster, 20_000, "-r 10000", *SCRIPT),
}


@contextmanager
def subscriber(cluster: Cluster, classes: str) -> Iterator[socket.socket]:
    """Notifications are on only meanwhile."""
    setting = "CONFIG SET notify-keyspace-events"
    cluster.until("notifications", lambda: cluster.first.call(f"{setting} {classes}") == "OK")
    with socket.create_connection((HOST, cluster.first.port), 60) as connection:
        connection.sendall(b"PSUBSCRIBE __key*\r\n")
        if b"psubscribe" not in (reply := connection.recv(1024)):
            fail(f"no subscription: {reply!r}")
        yield connection
    cluster.first.call(f"{setting} K")


def beside_subscriber(load: Load, cluster: Cluster) -> Sample:
    with subscriber(cluster, "KEA") as connection, ThreadPoolExecutor(1) as pool:
        received = pool.submit(lambda: sum(map(len, iter(lambda: connection.recv(1 << 17), b""))))
        sample = load(cluster)
        is_open = not received.done()
        connection.shutdown(socket.SHUT_WR)
        if not (is_open and received.result()):
            fail(f"the subscriber was closed, or got nothing:\n{cluster.logs()}")
    return sample


def writes() -> None:
    starts = {"nobody listens": launcher.coracle(3)}
    if old := other_build(OLD.value):
        starts = {"old": launcher.coracle(3, program=old)} | starts
    starts["one subscriber"] = launcher.coracle(3)
    with ExitStack() as stack:
        clusters = {name: stack.enter_context(start) for name, start in starts.items()}
        for cluster in clusters.values():
            CLOSED.fill(cluster, FILL.value)
        for title, load in LOADS.items():
            turns = {name: partial(load, cluster) for name, cluster in clusters.items()}
            turns["one subscriber"] = partial(beside_subscriber, load, clusters["one subscriber"])
            compare(title, turns, ROUNDS.value)


def expiry() -> None:
    """The shard of each key is quiescent again when it expires."""
    with launcher.coracle(3) as cluster, subscriber(cluster, "Ex") as connection:
        delays = []
        for number in range(size(50, 1)):
            due_ms = int(time.time() * 1000) + 600 + 7 * number
            cluster.first.call(f"SET expiring:{number} v PXAT {due_ms}")
            if b"expired" not in (message := connection.recv(1024)):
                fail(f"no event: {message!r}")
            delays.append(time.time() * 1000 - due_ms)
        sample = {"p50_ms": statistics.median(delays), "max_ms": max(delays)}
        report("from an expiry to its event", sample, "p50_ms max_ms")


PARTS: dict[str, Callable[[], None]] = {"writes": writes, "expiry": expiry}


def main(parts: list[str]) -> None:
    for part in parts:
        PARTS[part]()
