"""What collections cost: writes against INCR, memory against Redis, and the largest commands.

hset, lpush, zadd   50 clients write 16 bytes to one key of three nodes, in turn with INCR
memory              the growth of the resident memory of one node, and of Redis
limits              commands on hundreds of thousands of elements, on one node; each time includes
                    that of `coracle cli`

About ten minutes.
"""

import time
from pathlib import Path

from harness import launcher, options
from harness.launcher import Cluster, memory_mib
from harness.loads import Load
from harness.options import Option, pause
from harness.programs import PIPES, REDIS, RUN_SECONDS, coracle, need, running
from harness.turns import Sample, compare

PARTS = ["hset", "lpush", "zadd", "memory", "limits"]
ROUNDS = options.rounds(3)
LEADERS = options.leaders("1")
SMALL = Option("small", 100, "elements of the small collection")
LARGE = Option("large", 10_000_000, "elements of the large collection", quick=1000)
HASHES = Option("hashes", 1_000_000, "hashes of ten fields, for `memory`", quick=200)
MEMBERS = Option("members", 1_000_000, "members of the sorted set, for `memory`", quick=1000)
ONE_KEY = Load(4, 4, keys=1, value_size=16, flags="--fail-on-error")
LIMITS = [
    "LRANGE key:0:l 0 399999",
    "LRANGE key:0:l 0 -1",
    "LPOP key:0:l 400000",
    "LREM key:0:l 0 absent",
    "LTRIM key:0:l 0 3899999",
    "LREM key:0:l 0 absent",
    "ZRANGE key:0:z 0 399999",
    "ZRANDMEMBER key:0:z 400000",
    "ZREMRANGEBYRANK key:0:z 0 249999",
    "ZREMRANGEBYRANK key:0:z 0 250000",
    "ZUNIONSTORE result 1 key:0:z",
    "DEL key:0:z",
]


def rates(command: str) -> None:
    with launcher.coracle(3, launcher.layout(8, LEADERS.value)) as cluster:
        for elements in (SMALL.value, LARGE.value):
            key = ONE_KEY.but(f"--key-prefix {{hot}}{elements}:")
            flags = f"--command {command} --elements {elements}"
            key.but(flags).preload(cluster)
            hot = key.but(connections=50, pipeline=1, seconds=1)
            sides = {"INCR": hot.but("--command incr"), command.upper(): hot.but(flags)}
            turns = {side: load.on(cluster) for side, load in sides.items()}
            compare(f"{elements:,} elements", turns, ROUNDS.value)


def growth(cluster: Cluster, load: Load) -> Sample:
    """The load runs twice, because buffers grow to their fixed sizes the first time."""
    resident = []
    for prefix in "old:", "new:":
        load.but(f"--key-prefix {prefix}", plain=(0,)).preload(cluster)
        # The allocator returns free buffers after about a second.
        pause(2)
        resident.append(cluster.first.resident_mib())
    return {"memory_mib": resident[1] - resident[0]}


def against_redis(title: str, load: Load) -> None:
    with launcher.coracle(1, launcher.layout(8, "1")) as node, launcher.redis(1, ()) as redis:
        sides = {"Redis": lambda: growth(redis, load), "Coracle": lambda: growth(node, load)}
        compare(title, sides, 1, "memory_mib")


def memory() -> None:
    # A hash is one small request, so more of them must be in flight.
    hashes = ONE_KEY.but("--command hset --elements 10", pipeline=128, keys=HASHES.value)
    for size in 8, 16:
        title = f"{HASHES.value:,} hashes, values of {size} bytes"
        against_redis(title, hashes.but(value_size=size))
    members = ONE_KEY.but(f"--command zadd --elements {MEMBERS.value}", value_size=8)
    against_redis(f"a sorted set of {MEMBERS.value:,}", members)


def limits() -> None:
    """Prints the time, the rise of memory, and the start of the reply, which may be an error."""
    with launcher.coracle(1, launcher.layout(8, "1")) as cluster:
        node, pid = cluster.first, cluster.first.process.pid
        for command in ["lpush", "zadd"]:
            ONE_KEY.but(f"--command {command} --elements {LARGE.value}").preload(cluster)
        for line in LIMITS:
            # Resets the peak.
            Path(f"/proc/{pid}/clear_refs").write_text("5")
            before, began = node.resident_mib(), time.monotonic()
            words = [coracle(), "cli", "--endpoints", node.endpoint, *line.split()]
            with running(words, **PIPES) as cli:
                reply = b"".join(cli.communicate(timeout=RUN_SECONDS))[:40].split(b"\n")[0]
            ms, mib = 1000 * (time.monotonic() - began), memory_mib(pid, "VmHWM") - before
            print(f"{line:40} {ms:5.0f} ms {mib:4.0f} MiB  {reply.decode(errors='replace')}")


def main(parts: list[str]) -> None:
    if "memory" in parts:
        need(REDIS.value, "install redis-server, or set REDIS")
    for part in parts:
        if part == "memory":
            memory()
        elif part == "limits":
            limits()
        else:
            rates(part)
