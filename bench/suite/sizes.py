"""Commands on millions of elements, and what other clients notice: three nodes against Redis.

set    SUNIONSTORE of two halves, and SMEMBERS
zset   ZUNIONSTORE of two halves, ZRANGE, RENAME, and ZREMRANGEBYRANK of half
list   LRANGE

Each part and size has new servers. docs/against-redis.md has the results.
"""

import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from harness import bystander, launcher, options
from harness.launcher import HOST, Cluster, Server, memory_mib
from harness.options import Option, fail
from harness.programs import REDIS, need
from harness.turns import Sample, median, number

PARTS = ["set", "zset", "list"]
ROUNDS = options.rounds(3)
ELEMENTS = Option("elements", "1000000,10000000", "the sizes of collections", quick="2000,20000")
ELEMENT_BYTES = Option("element-bytes", 16, "length of an element", least=16)
MAXMEMORY = Option("maxmemory", "6GiB", "of each node")

# The hash tags a, b, c and d are in four shards.
HALVES, WHOLE, RENAMED, MOVED = ("{a}even", "{b}odd"), "{c}whole", "{c}renamed", "{d}moved"
# Keys of all shards, and keys in the buckets of the collections.
OTHER_KEYS = [[f"other:{n}" for n in range(1000)], [f"{{{tag}}}other" for tag in "abcd"]]
ELEMENTS_PER_FILL = 2500
REPLY_SECONDS = 180
# Of one CPU, for all servers together. The bystander alone causes about 20.
IDLE_PERCENT = 70
# A rewrite of Redis's log would compete with the turns of both sides.
REDIS_FLAGS = (*launcher.SYNCED, "--auto-aof-rewrite-percentage", "0")

# The samples of all rounds, by side.
Samples = dict[str, list[Sample]]


class WrongReply(Exception):
    """It ends a part, because the later commands need the result."""


@dataclass(frozen=True)
class Step:
    """Commands that are timed together, each with the first line of its reply."""

    label: str
    commands: dict[str, str]
    # What Redis runs instead, and what it runs afterwards without being timed.
    on_redis: dict[str, str] | None = None
    after_redis: str = ""


def steps(part: str, count: int) -> list[Step]:
    """A write is followed by a read, which waits until the whole change is applied."""
    length, array, sources = f":{count}", f"*{count}", " ".join(HALVES)
    if part == "list":
        return [Step("`LRANGE`", {f"LRANGE {WHOLE} 0 -1": array})]
    if part == "set":
        return [
            Step(
                "`SUNIONSTORE`",
                {f"SUNIONSTORE {WHOLE} {sources}": length, f"SCARD {WHOLE}": length},
            ),
            Step("`SMEMBERS`", {f"SMEMBERS {WHOLE}": array}),
            Step("`DEL` of the set", {f"DEL {WHOLE}": ":1", f"SCARD {WHOLE}": ":0"}),
        ]
    half = count // 2
    return [
        Step(
            "`ZUNIONSTORE`", {f"ZUNIONSTORE {WHOLE} 2 {sources}": length, f"ZCARD {WHOLE}": length}
        ),
        Step("`ZRANGE`", {f"ZRANGE {WHOLE} 0 -1": array}),
        Step(
            "`RENAME`, same tag", {f"RENAME {WHOLE} {RENAMED}": "+OK", f"ZCARD {RENAMED}": length}
        ),
        Step(
            "`RENAME`, other bucket",
            {f"RENAME {RENAMED} {MOVED}": "+OK", f"ZCARD {MOVED}": length},
            on_redis={f"COPY {RENAMED} {MOVED}": ":1", f"ZCARD {MOVED}": length},
            after_redis=f"DEL {RENAMED}",
        ),
        Step(
            "`ZREMRANGEBYRANK`",
            {
                f"ZREMRANGEBYRANK {MOVED} 0 {half - 1}": f":{half}",
                f"ZCARD {MOVED}": f":{count - half}",
            },
        ),
        Step("`DEL` of the rest", {f"DEL {MOVED}": ":1", f"ZCARD {MOVED}": ":0"}),
    ]


def bulk(word: bytes) -> bytes:
    return b"$%d\r\n%b\r\n" % (len(word), word)


def element(index: int) -> bytes:
    """An odd factor keeps the elements distinct, and makes their order unlike that of scores."""
    return bulk(b"%0*x" % (ELEMENT_BYTES.value, index * 0x9E3779B97F4A7C15 % 2**64))


def fill_commands(part: str, count: int) -> Iterator[bytes]:
    name = {"set": b"SADD", "zset": b"ZADD", "list": b"RPUSH"}[part]
    keys = (WHOLE,) if part == "list" else HALVES
    for offset, key in enumerate(keys):
        indices = range(offset, count, len(keys))
        for at in range(0, len(indices), ELEMENTS_PER_FILL):
            some = indices[at : at + ELEMENTS_PER_FILL]
            words = [bulk(name), bulk(key.encode())]
            if part == "zset":
                words += [word for it in some for word in (bulk(b"%d" % it), element(it))]
            else:
                words += map(element, some)
            yield b"*%d\r\n%b" % (len(words), b"".join(words))


class Client:
    def __init__(self, link: socket.socket) -> None:
        self.link, self.replies = link, link.makefile("rb")
        self.buffer = memoryview(bytearray(1 << 20))

    def line(self) -> str:
        return self.replies.readline().decode(errors="replace").strip()

    def expect(self, command: str, wanted: str) -> None:
        """Elements are not parsed, so that the client is never the limit. They have one length."""
        self.link.sendall(f"{command}\r\n".encode())
        if (got := self.line()) != wanted:
            raise WrongReply(f"{command}: got {got!r}, wanted {wanted!r}")
        left = int(got[1:]) * len(element(0)) if got[0] == "*" else 0
        while left:
            if not (received := self.replies.readinto1(self.buffer[:left])):
                raise WrongReply(f"{command}: the reply ends {left} bytes early")
            left -= received


@contextmanager
def connected(server: Server) -> Iterator[Client]:
    with socket.create_connection((HOST, server.port), REPLY_SECONDS) as link:
        client = Client(link)
        with client.replies:
            yield client


def fill(part: str, count: int, redis: Cluster, nodes: Cluster) -> None:
    with connected(redis.first) as one, connected(nodes.first) as other:
        for command in fill_commands(part, count):
            for client in (one, other):
                client.link.sendall(command)
            for client in (one, other):
                if not (got := client.line()).startswith(":"):
                    raise WrongReply(f"filling the {part}: got {got!r}")


def until_idle(cluster: Cluster) -> None:
    cluster.until("idle servers", lambda: sum(cluster.cpu_percents(0.25)) < IDLE_PERCENT)


def elections(cluster: Cluster) -> int:
    return sum(int(it.info().get("coracle_elections_won", 0)) for it in cluster.servers)


def measure(cluster: Cluster, commands: dict[str, str]) -> Sample:
    """The bystander stays until followers have caught up, and memory is freed."""
    before = elections(cluster)
    with connected(cluster.first) as client, bystander.watching(cluster, OTHER_KEYS) as others:
        began = time.monotonic()
        for command, wanted in commands.items():
            client.expect(command, wanted)
        ms = 1000 * (time.monotonic() - began)
        client.expect("PING", "+PONG")
        until_idle(cluster)
    return others | {"ms": ms, "elections": elections(cluster) - before}


def run_part(part: str, count: int) -> dict[str, Samples]:
    """Returns the samples by the label of their step."""
    results: dict[str, Samples] = {}
    settings = [f'maxmemory = "{MAXMEMORY.value}"']
    with launcher.redis(1, REDIS_FLAGS) as redis, launcher.coracle(3, settings) as nodes:
        fill(part, count, redis, nodes)
        until_idle(nodes)
        nodes.until_led()
        for round_number in range(ROUNDS.value):
            for step in steps(part, count):
                sides = [
                    ("Redis", redis, step.on_redis or step.commands),
                    ("Coracle", nodes, step.commands),
                ]
                samples = results.setdefault(step.label, {"Redis": [], "Coracle": []})
                for side, cluster, commands in sides[:: -1 if round_number % 2 else 1]:
                    samples[side].append(measure(cluster, commands))
                if step.after_redis:
                    redis.first.call(step.after_redis)
                times = (f"{side} {number(it[-1]['ms'])} ms" for side, it in samples.items())
                print(f"# {count:,} elements, {step.label}: {', '.join(times)}")
        peaks = ", ".join(peak_mib(it) for it in nodes.servers)
        print(
            f"{part} of {count:,}: peak resident memory of the nodes {peaks} MiB,"
            f" maxmemory {nodes.first.number('maxmemory') >> 20:,} MiB;"
            f" Redis {redis.first.info()['redis_version']} {peak_mib(redis.first)} MiB"
        )
    return results


def peak_mib(server: Server) -> str:
    return number(memory_mib(server.process.pid, "VmHWM"))


def print_table(count: int, results: dict[str, Samples], base: dict[str, Samples]) -> None:
    """Markdown. `base` has the results of the first size, unless this is the first."""
    head = [f"{count:,} elements", "ms", "Redis's ms", "ratio", "growth", "Redis's growth"]
    rows = [[*head, "wait ms", "Redis's wait ms", "errors", "Redis's errors", "leader changes"]]
    for label, samples in results.items():
        sides = {side: samples[side] for side in ("Coracle", "Redis")}
        ms = {side: median(it, "ms") for side, it in sides.items()}
        row = [label, *map(number, ms.values()), f"× {ms['Coracle'] / ms['Redis']:.1f}"]
        for side in sides:
            row += [f"× {ms[side] / median(base[label][side], 'ms'):.1f}" if label in base else ""]
        row += [number(max(it["wait_ms"] for it in each)) for each in sides.values()]
        row += [f"{sum(it['errors'] for it in each):.0f}" for each in sides.values()]
        rows.append([*row, f"{sum(it['elections'] for it in sides['Coracle']):.0f}"])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    rows.insert(1, ["-" * it for it in widths])
    print("", *(f"| {' | '.join(map(str.ljust, row, widths))} |" for row in rows), "", sep="\n")


def main(parts: list[str]) -> None:
    need(REDIS.value, "install redis-server, or set REDIS")
    counts = ELEMENTS.value.split(",")
    if not all(it.isdecimal() and int(it) >= 2 for it in counts):
        fail(f"--elements cannot be {ELEMENTS.value!r}: give numbers from 2 on, such as 1000,10000")
    base: dict[str, Samples] = {}
    failures = 0
    for count in map(int, counts):
        results: dict[str, Samples] = {}
        for part in parts:
            try:
                results |= run_part(part, count)
            except (WrongReply, ConnectionError, TimeoutError) as error:
                print(f"FAILED: {part} of {count:,}: {error}")
                failures += 1
        print_table(count, results, base)
        base = base or results
    if failures:
        fail(f"{failures} of {len(counts) * len(parts)} parts have failed")
