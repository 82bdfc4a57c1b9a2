"""Three nodes against a Redis that gives the same promise, and against a single one.

That Redis has `appendfsync always` and two replicas, and its clients send `WAIT 1 0` behind each
request. So a write is on two disks before it counts, as on Coracle. Coracle has its default
settings. 50 clients use database 0 on the plain port of its first node. About four minutes.
"""

import random
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from harness import launcher, options, programs, scripts
from harness.connection import encode
from harness.launcher import Cluster
from harness.options import Option, size
from harness.programs import REDIS, helper, output
from harness.scripts import Words
from harness.turns import Sample, compare

ROUNDS = options.rounds(5)
SECONDS = Option("seconds-each", 2.0, "length of a turn", quick=0.1, least=0.1)
MORE_OPTIONS = [REDIS]
VALUE = "v" * 64
CLIENTS = 50


def key(prefix: str = "key") -> str:
    return f"{prefix}:{random.randrange(100_000):012}"


# A title, the operations that a request counts as, and its commands.
PARTS: dict[str, tuple[str, int, Callable[[], list[Words]]]] = {
    "set": ("SET, 64 bytes", 1, lambda: [("SET", key(), VALUE)]),
    "set-p16": ("SET, 16 in a pipeline", 16, lambda: [("SET", key(), VALUE) for _ in range(16)]),
    "mixed-p16": (
        "INCR and GET, 16 in a pipeline",
        16,
        lambda: [it for _ in range(8) for it in [("INCR", key("n")), ("GET", key())]],
    ),
    "mset10": (
        "MSET of 10 keys",
        1,
        lambda: [("MSET", *(it for _ in range(10) for it in (key(), VALUE)))],
    ),
    "multi": (
        "MULTI on two keys",
        1,
        lambda: [("MULTI",), ("INCR", key("n")), ("SET", key(), VALUE), ("EXEC",)],
    ),
    "script": (
        "a script on four keys",
        1,
        lambda: [("EVAL", scripts.ADD_JOB, 3, "ids", "waiting", "events", VALUE)],
    ),
}


def turn(replay: str, cluster: Cluster, part: str) -> Sample:
    before = cluster.cpu_seconds()
    words = [replay, cluster.first.endpoint, CLIENTS, SECONDS.value, cluster.folder / part]
    rate = float(output(words)) * PARTS[part][1]
    return {"rate": rate, "cpu_us": (cluster.cpu_seconds() - before) * 1e6 / rate / SECONDS.value}


def prepare(cluster: Cluster, part: str, behind: list[Words]) -> None:
    _, each, make = PARTS[part]
    with (cluster.folder / part).open("wb") as file:
        for _ in range(size(50_000, 100) // each):
            commands = make() + behind
            request = encode(commands)
            file.write(b"%d %d\n%b" % (len(commands), len(request), request))


def main(parts: list[str]) -> None:
    programs.need(REDIS.value, "install redis-server, or set REDIS")
    replay = helper("replay")
    with ExitStack() as stack:
        waiting = stack.enter_context(launcher.redis(3))
        clusters = {
            "Redis, waiting for a replica": waiting,
            "one Redis": stack.enter_context(launcher.redis()),
            "three nodes": stack.enter_context(launcher.coracle(3)),
        }
        launcher.settle()
        for part in parts:
            for cluster in clusters.values():
                prepare(cluster, part, [("WAIT", 1, 0)] if cluster is waiting else [])
            sides = {side: partial(turn, replay, it, part) for side, it in clusters.items()}
            compare(PARTS[part][0], sides, ROUNDS.value)
