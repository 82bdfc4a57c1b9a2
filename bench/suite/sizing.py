"""Memory and checkpoint bytes of each key and element, for docs/operations/sizing.md.

Each part fills a new node through `redis-cli --pipe`, which can take a few minutes.
"""

from harness import launcher
from harness.launcher import Cluster, Server
from harness.loads import benchmark, pipe
from harness.options import Option, pause, size
from harness.programs import need_redis_tools
from harness.turns import Sample, report

COUNT = Option("count", 1_000_000, "keys or elements of a part", quick=200)
# Keys of the parts that measure elements.
COLLECTIONS = 100
VALUE = "v" * 16
# {new} is 16 bytes that are never repeated, and {key} one of a few keys.
PARTS = {
    "string-32": "SET {new} " + "v" * 32,
    "string-32-ttl": "SET {new} " + "v" * 32 + " EX 86400",
    "string-64": "SET {new} " + "v" * 64,
    "string-256": "SET {new} " + "v" * 256,
    "hash-key": "HSET {new} {new} " + VALUE,
    "list-key": "RPUSH {new} {new}",
    "set-key": "SADD {new} {new}",
    "zset-key": "ZADD {new} {score} {new}",
    "stream-key": "XADD {new} * {new} " + VALUE,
    "hash-element": "HSET {key} {new} " + VALUE,
    "list-element": "RPUSH {key} {new}",
    "set-element": "SADD {key} {new}",
    "zset-element": "ZADD {key} {score} {new}",
    "stream-element": "XADD {key} * {new} " + VALUE,
}


def fill(node: Server, command: str, count: int) -> None:
    lines = (
        # Scores are in no order, like the hashes by which fields and members are sorted.
        command.format(new=f"{n:016}", key=f"{n % COLLECTIONS:016}", score=n * 7919 % 1_000_003)
        for n in range(count)
    )
    pipe(node, "".join(f"{line}\r\n" for line in lines).encode())


def memory(node: Server) -> Sample:
    # The allocator returns unused memory after about a second.
    pause(3)
    counted = node.number("coracle_data_memory_bytes")
    return {"counted": counted, "resident": node.resident_mib() * 2**20}


def checkpoint_bytes(cluster: Cluster) -> int:
    # The next checkpoint may have begun before the last write.
    wanted = cluster.first.number("coracle_checkpoints") + 2

    def is_written() -> bool:
        # Large values on one key make checkpoints due, and add nothing to them.
        benchmark(cluster, size(200, 4), "-c 2 -d 500000 -t set")
        return cluster.first.number("coracle_checkpoints") >= wanted

    cluster.until("a checkpoint", is_written, 300)
    return cluster.first.number("coracle_checkpoint_bytes")


def main(parts: list[str]) -> None:
    need_redis_tools()
    # The value cache has a fixed size, which is no cost of a key.
    settings = ["value_cache = 0", 'maxmemory = "8GiB"', *size([], ['checkpoint.bytes = "1MiB"'])]
    for part in parts:
        with launcher.coracle(1, settings) as cluster:
            # The buffers of the log and of the client are not to count.
            fill(cluster.first, "SET {key}:warm " + VALUE, size(100_000, 100))
            before = memory(cluster.first)
            fill(cluster.first, PARTS[part], COUNT.value)
            grown = {name: it - before[name] for name, it in memory(cluster.first).items()}
            grown["checkpoint"] = checkpoint_bytes(cluster)
        each = {name: it / COUNT.value for name, it in grown.items()}
        report(f"{part}, bytes of each", each, "counted resident checkpoint")
