#!/usr/bin/env python3
"""Memory and checkpoint bytes of each key and element, for docs/operations/sizing.md.

Each row fills a new node through `redis-cli --pipe`. A row can take a few minutes.
"""

import argparse
import shutil
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from servers import LOAD_SECONDS, Cluster, Machine

# The allocator returns unused memory after about a second.
SETTLE_SECONDS = 3
# Keys of the rows that measure elements.
COLLECTIONS = 100


@dataclass(frozen=True)
class Row:
    """In `command`, {new} is 16 bytes that are never repeated, and {key} one of a few keys."""

    name: str
    command: str


def string(size: int) -> str:
    return "SET {new} " + "v" * size


VALUE = "v" * 16
ROWS = [
    Row("string-32", string(32)),
    Row("string-32-ttl", string(32) + " EX 86400"),
    Row("string-64", string(64)),
    Row("string-256", string(256)),
    Row("hash-key", "HSET {new} {new} " + VALUE),
    Row("list-key", "RPUSH {new} {new}"),
    Row("set-key", "SADD {new} {new}"),
    Row("zset-key", "ZADD {new} {score} {new}"),
    Row("stream-key", "XADD {new} * {new} " + VALUE),
    Row("hash-element", "HSET {key} {new} " + VALUE),
    Row("list-element", "RPUSH {key} {new}"),
    Row("set-element", "SADD {key} {new}"),
    Row("zset-element", "ZADD {key} {score} {new}"),
    Row("stream-element", "XADD {key} * {new} " + VALUE),
]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    names = [row.name for row in ROWS]
    parser.add_argument("--coracle", default="target/dist/coracle", help="the program")
    parser.add_argument("--count", type=int, default=1_000_000, help="keys or elements of a row")
    parser.add_argument("--rows", nargs="+", choices=names, default=names, metavar="ROW")
    parser.add_argument("--port", type=int, default=7600, help="the first of 30 free ports")
    options = parser.parse_args()
    if options.count < 1:
        parser.error("--count must be at least 1")
    for program in (options.coracle, "redis-cli", "redis-benchmark"):
        if shutil.which(program) is None:
            sys.exit(f"error: {program} is not found; docs/operations/sizing.md says what to run")
    print(f"{'bytes of each':16}{'counted':>9}{'resident':>9}{'checkpoint':>11}")
    for row in ROWS:
        if row.name in options.rows:
            counted, resident, checkpoint = measure(row, options)
            print(f"{row.name:16}{counted:9.0f}{resident:9.0f}{checkpoint:11.0f}", flush=True)


def measure(row: Row, options: argparse.Namespace) -> list[float]:
    with tempfile.TemporaryDirectory() as folder, Machine(Path(folder), options.port) as machine:
        # The value cache has a fixed size, which is no cost of a key.
        flags = ("--value-cache", "0", "--maxmemory", "8GiB")
        node = machine.coracle(options.coracle, 1, flags=flags)
        # The buffers of the log and of the client are not to count.
        fill(node, "SET {key}:warm " + VALUE, 100_000)
        before = memory_bytes(node)
        fill(node, row.command, options.count)
        grown = [new - old for new, old in zip(memory_bytes(node), before, strict=True)]
        return [size / options.count for size in (*grown, checkpoint_bytes(node))]


def fill(node: Cluster, command: str, count: int) -> None:
    lines = (
        # Scores are in no order, like the hashes by which fields and members are sorted.
        command.format(new=f"{n:016}", key=f"{n % COLLECTIONS:016}", score=n * 7919 % 1_000_003)
        for n in range(count)
    )
    done = subprocess.run(
        ["redis-cli", "-p", str(node.port), "--pipe"],
        input="\r\n".join(lines) + "\r\n",
        capture_output=True,
        text=True,
        timeout=LOAD_SECONDS,
    )
    if done.returncode != 0:
        sys.exit(f"error: the node was not filled: {(done.stdout + done.stderr)[-500:]}")


def memory_bytes(node: Cluster) -> tuple[int, int]:
    """The memory that the node counts as data, and its resident memory."""
    time.sleep(SETTLE_SECONDS)
    return info(node, "coracle_data_memory_bytes"), node.resident_bytes()


def checkpoint_bytes(node: Cluster) -> int:
    # The next checkpoint may have begun before the last write.
    wanted, deadline = info(node, "coracle_checkpoints") + 2, time.monotonic() + LOAD_SECONDS
    while info(node, "coracle_checkpoints") < wanted:
        if time.monotonic() > deadline:
            sys.exit(f"error: the node wrote no checkpoint in {LOAD_SECONDS} s")
        # Large values on one key make checkpoints due, and add nothing to them.
        node.load(200, ["-c", "2", "-d", "500000", "-t", "set"])
    return info(node, "coracle_checkpoint_bytes")


def info(node: Cluster, name: str) -> int:
    fields = (line.partition(":") for line in node.call("INFO").splitlines())
    return next(int(value) for field, _, value in fields if field == name)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
