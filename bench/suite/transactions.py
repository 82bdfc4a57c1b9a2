"""What commands on several keys, scripts and mixed pipelines cost, against plain commands.

Three nodes with 64 shards, plain ports, and values of a few bytes. Each round uses the next node.
About two minutes.
"""

import itertools
from collections.abc import Callable

from harness import launcher, options
from harness.launcher import Cluster
from harness.loads import benchmark, pipe
from harness.options import size
from harness.programs import need_redis_tools
from harness.turns import Sample, Turn, compare

ROUNDS = options.rounds(9)
LEADERS = options.leaders("")
KEY = "k:__rand_int__"
SET, MSET = ("SET", KEY, "v"), ("MSET", KEY, "v", KEY, "v")
INCR = ("INCR", f"n:{KEY}")
SCRIPT = ("EVAL", "return redis.call('INCR', KEYS[1])", "1")

# Takes the index of a node.
Side = Callable[[Cluster, int], Sample]


def one(*command: str) -> Side:
    return lambda cluster, node: benchmark(cluster, 300, "-c 1 -r 1000000", *command, node=node)


def many(*command: str, requests: int = 5000) -> Side:
    return lambda cluster, node: benchmark(cluster, requests, "-r 1000000", *command, node=node)


def piped(second: str, keys: int) -> Side:
    """10,000 pairs of SET and a second command, on so many keys in turn."""
    pairs = (f"SET p:{{0}} v\r\n{second}\r\n".format(n % keys) for n in range(size(10_000, 50)))
    commands = "".join(pairs).encode()
    return lambda cluster, node: {"time_ms": 1000 * pipe(cluster.servers[node], commands)}


FIGURES = {"latency": "p50_ms", "rate": "rate", "pipelines": "time_ms"}
PARTS: dict[str, list[tuple[str, dict[str, Side]]]] = {
    "latency": [
        ("one client", {"SET": one(*SET), "MSET on two shards": one(*MSET)}),
        ("one client", {"GET": one("GET", KEY), "MGET on two shards": one("MGET", KEY, KEY)}),
        ("one client", {"INCR": one(*INCR), "a script with INCR": one(*SCRIPT, INCR[1])}),
    ],
    "rate": [
        ("50 clients", {"SET": many(*SET), "MSET on two shards": many(*MSET)}),
        ("50 clients", {"INCR": many(*INCR), "a script with INCR": many(*SCRIPT, INCR[1])}),
        (
            "50 clients on one key",
            {"INCR": many("INCR", "hot"), "a script": many(*SCRIPT, "hot", requests=600)},
        ),
    ],
    "pipelines": [
        (title, {"only SET": piped("SET p:{0} w", keys), "SET and GET": piped("GET p:{0}", keys)})
        for title, keys in [("a pipeline on one key", 1), ("a key for each pair", 10_000)]
    ],
}


def on_each_node(cluster: Cluster, side: Side) -> Turn:
    nodes = itertools.cycle(range(len(cluster.servers)))
    return lambda: side(cluster, next(nodes))


def main(parts: list[str]) -> None:
    need_redis_tools()
    with launcher.coracle(3, launcher.layout(64, LEADERS.value)) as cluster:
        for part in parts:
            for title, sides in PARTS[part]:
                turns = {name: on_each_node(cluster, side) for name, side in sides.items()}
                compare(title, turns, ROUNDS.value, FIGURES[part])
