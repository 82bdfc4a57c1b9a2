"""What the protocol allows with more cores and nodes, on a machine of any size.

Peer traffic moves in lockstep, so time is counted in round trips. Each core has 8 connections, each
with one pipeline in flight. `3x8` is three nodes of eight cores.

    rate    commands per round trip
    trips   round trips of one pipeline
    sends   per command: links that have bytes in a hop
    wakes   per command: wake-ups between the threads of a node
"""

import binascii
import random
import re
import select
from collections import Counter, defaultdict
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import cycle, islice

from harness.lockstep import Lockstep, dial, lockstep
from harness.options import Option, fail, size
from harness.turns import Sample, table

SHAPES = Option("shapes", "3x1,3x2,3x8,9x1", "the clusters, each as NODESxCORES", quick="3x2")
ROUNDS = Option("rounds", 3, "new clusters of each shape", quick=1)
CONNECTIONS_PER_CORE = 8
KEYS = range(100_000)
# Stands for the number of a random key, and is as long.
NUMBER = "@" * 12
SET, GET = f"SET k{NUMBER} value", f"GET k{NUMBER}"
COUNT = "EVAL return(redis.call('incr',KEYS[1])) 1 n" + NUMBER
COUNT_HOT = f"EVAL redis.call('incr',KEYS[1])return(redis.call('incr',KEYS[2])) 2 n{NUMBER} hot"
# Hops after which a reply counts as lost.
LAST_HOPS_MAX = 5000


@dataclass
class Load:
    pipeline: Sequence[str]
    hops: int
    database: int = 0
    # Each connection goes to the core that leads its keys, as those of cluster clients do.
    is_routed: bool = False


# Those with conflicts are last, because cores remember them.
PARTS = {
    "cluster_set": Load([SET], 24, is_routed=True),
    "get": Load([GET], 24),
    "get_16": Load([GET] * 16, 32),
    "set": Load([SET], 24),
    "script": Load([COUNT], 24),
    "publish": Load(["PUBLISH news text"], 12),
    "db100_script": Load([COUNT], 40, database=100),
    "hot_script": Load([COUNT_HOT], 120),
    "set_16": Load([SET] * 16, 120),
    "mixed_16": Load([f"INCR n{NUMBER}", f"GET n{NUMBER}"] * 8, 90),
}


class Client:
    """Never waits for a reply, because that needs further hops."""

    def __init__(self, stack: ExitStack, port: int, keys: Sequence[int]) -> None:
        self.link, self.keys = stack.enter_context(dial(port)), keys
        self.poll, self.unanswered, self.rest = select.poll(), 0, b""
        self.poll.register(self.link, select.POLLIN)

    def send(self, lines: Sequence[str]) -> None:
        text = ""
        for words in map(str.split, lines):
            text += f"*{len(words)}\r\n" + "".join(f"${len(it)}\r\n{it}\r\n" for it in words)
        self.link.sendall(
            re.sub(NUMBER, lambda _: f"{random.choice(self.keys):012}", text).encode()
        )
        self.unanswered += len(lines)

    def receive(self) -> list[bytes]:
        """The last line of each reply that has come. None is an array."""
        if not self.poll.poll(0):
            return []
        chunk = self.link.recv(1 << 16) or fail("a node has closed a connection")
        *lines, self.rest = (self.rest + chunk).split(b"\r\n")
        replies = [it for it in lines if not re.match(rb"\$\d", it)]
        self.unanswered -= len(replies)
        return replies


def finish(nodes: Lockstep, clients: list[Client]) -> list[bytes]:
    """The outstanding replies, client by client."""
    replies: list[list[bytes]] = [[] for _ in clients]
    for _ in range(LAST_HOPS_MAX):
        if not any(it.unanswered for it in clients):
            return [reply for own in replies for reply in own]
        nodes.hop()
        for own, client in zip(replies, clients, strict=True):
            own += client.receive()
    fail(f"commands are not answered:\n{nodes.cluster.logs()}")


def keys_by_leader(nodes: Lockstep) -> dict[int, Sequence[int]]:
    """By the port of each core that leads, which a redirection names."""
    by_shard, by_port = defaultdict(list), defaultdict[int, list[int]](list)
    for key in KEYS:
        by_shard[binascii.crc_hqx(b"k%012d" % key, 0) % 16384 // 256].append(key)
    with ExitStack() as stack:
        clients = [Client(stack, nodes.core_port, keys) for keys in by_shard.values()]
        for client in clients:
            client.send([GET])
        for client, reply in zip(clients, finish(nodes, clients), strict=True):
            is_moved = reply.startswith(b"-MOVED")
            by_port[int(reply.split(b":")[-1]) if is_moved else nodes.core_port] += client.keys
    return dict(by_port)


def drive(nodes: Lockstep, clients: list[Client], load: Load, hops: int) -> Counter[str]:
    counts = Counter({"sends": -nodes.proxy.sends, "wakes": -nodes.wakes()})
    for _ in range(hops):
        for client in clients:
            counts.update("errors" if it[:1] == b"-" else "done" for it in client.receive())
            if not client.unanswered:
                client.send(load.pipeline)
        nodes.hop()
    counts.update(sends=nodes.proxy.sends, wakes=nodes.wakes())
    return counts


def measure(nodes: Lockstep, load: Load) -> Sample:
    plain: dict[int, Sequence[int]] = {it.port: KEYS for it in nodes.cluster.servers}
    targets = cycle((keys_by_leader(nodes) if load.is_routed else plain).items())
    with ExitStack() as stack:
        clients = [Client(stack, *it) for it in islice(targets, CONNECTIONS_PER_CORE * nodes.cores)]
        for client in clients:
            client.send([f"SELECT {load.database}"])
        finish(nodes, clients)
        hops = size(load.hops, 8)
        warm_up = drive(nodes, clients, load, size(44 if load.pipeline[1:] else hops // 3, 0))
        counts = drive(nodes, clients, load, hops)
        errors = sum(it[:1] == b"-" for it in finish(nodes, clients))
    done = max(counts["done"], 1)
    return {
        "rate": done / (hops / 2),
        "trips": len(clients) * len(load.pipeline) * (hops / 2) / done,
        "sends": counts["sends"] / done,
        "wakes": counts["wakes"] / done,
        "errors": errors + counts["errors"] + warm_up["errors"],
    }


def placement(nodes: Lockstep) -> Sample:
    held, led = nodes.by_core("replicas"), nodes.by_core("replicas_leading")
    return {
        "links": nodes.proxy.link_count(),
        "holding": sum(map(bool, held)),
        "leading": sum(map(bool, led)),
        "most_led": max(led),
    }


def main(parts: list[str]) -> None:
    shapes = SHAPES.value.replace(",", " ").split()
    for wrong in (it for it in shapes if not re.fullmatch(r"([2-9]|[1-9]\d+)x[1-9]\d*", it)):
        fail(f"{wrong!r} is no shape; give two or more nodes and their cores, such as 3x8")
    random.seed(1)
    for shape in shapes:
        placed, samples = [], defaultdict(list)
        for _ in range(ROUNDS.value):
            with lockstep(*map(int, shape.split("x"))) as nodes:
                placed.append(placement(nodes))
                for part in parts:
                    samples[part].append(measure(nodes, PARTS[part]))
        print(table(shape, {"cores": placed}, "links holding leading most_led"))
        print(table("", samples, "rate trips sends wakes"))
