"""The `maxmemory` that the dry run of an import advises, against what the nodes then need.

Each part is a shape of data. It is imported at the advised value, which is then lowered until a
node refuses writes. docs/internals/loading.md has the results.
"""

import json
import random
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

from harness import launcher
from harness.launcher import Cluster
from harness.loads import pipe
from harness.options import Option, fail, pause, size
from harness.programs import REDIS, coracle, need_redis_tools, output
from harness.turns import Sample, report

MIB = Option("mib", 160.0, "about so much are the keys and values of a part", 0.05, least=0.01)
LAYOUTS = Option("layouts", "1x1,1x4,3x2", "nodes x cores, for each cluster to try", quick="1x1")
MORE_OPTIONS = [REDIS]
# The least `maxmemory` for each core.
CORE_MIB_MIN = 64
RANDOM = random.Random(1)

Shape = Callable[[int], Iterator[str]]


def text(least: int, most: int) -> str:
    return RANDOM.randbytes(RANDOM.randint(least, most) // 2).hex()


def name() -> uuid.UUID:
    return uuid.UUID(int=RANDOM.getrandbits(128))


def cache(n: int) -> Iterator[str]:
    yield f"SET views:{n}:{text(16, 16)} {text(40, RANDOM.choice([200, 900, 4000]))} EX 86400"


def tokens(n: int) -> Iterator[str]:
    yield f"SET token:{name()} {n}{text(10, 40)} EX 86400"


def sessions(n: int) -> Iterator[str]:
    key = f"session:{name()}"
    yield f"HSET {key} user {n} agent {text(60, 160)} state {text(20, 500)}"
    yield f"EXPIRE {key} 86400"


def jobs(n: int) -> Iterator[str]:
    yield f"HSET job:{n} kind mail arguments {text(100, 1200)} attempts 0"
    yield f"LPUSH queue:{n % 4} {n}" if n % 5 else f"ZADD scheduled {n} {n}"


def queues(n: int) -> Iterator[str]:
    yield f"LPUSH queue:{n % 12} {text(300, 2000)}"


def boards(n: int) -> Iterator[str]:
    members = (f"{RANDOM.randrange(10**6)} {name()}" for _ in range(20))
    yield f"ZADD board:{int(n**0.5)} {' '.join(members)}"


def events(n: int) -> Iterator[str]:
    yield f"XADD events:{n % 200} * actor {name()} body {text(40, 600)}"


def mixed(n: int) -> Iterator[str]:
    yield from RANDOM.choice([cache, cache, tokens, sessions, jobs, events])(n)
    yield f"SADD tags:{n % 5000} item:{n}"


PARTS: dict[str, Shape] = {
    it.__name__: it for it in [cache, tokens, sessions, jobs, queues, boards, events, mixed]
}


def write_dump(shape: Shape, file: Path) -> None:
    commands, n = bytearray(), 0
    while len(commands) < MIB.value * 2**20:
        commands += "".join(f"{line}\r\n" for line in shape(n)).encode()
        n += 1
    with launcher.redis(flags=()) as source:
        pipe(source.first, bytes(commands))
        source.first.call("SAVE")
        (source.folder / "1" / "dump.rdb").rename(file)


def takes_writes(cluster: Cluster, mib: int) -> bool:
    """Pushes count too, because long lists stop growing earlier than other keys."""
    if any(it.call(f"CONFIG SET maxmemory {mib}mb") != "OK" for it in cluster.servers):
        return False
    # The value cache gives way, and the allocator returns unused memory after about a second.
    pause(2)
    writes = [f"SET probe:{n} 1" for n in range(16)] + ["LPUSH queue:1 1"]
    return not any(cluster.first.call(it).startswith("-") for it in writes)


def measure(file: Path, nodes: int, cores: int) -> Sample:
    with launcher.coracle(nodes, ['maxmemory = "8GiB"'], cores=cores) as cluster:
        line = [coracle(), "import", file, "--endpoints", cluster.first.endpoint, "-o", "json"]
        advice = json.loads(output([*line, "--dry-run"]))["needs"]["maxmemory_bytes"] >> 20
    with launcher.coracle(nodes, [f'maxmemory = "{advice}MiB"'], cores=cores) as cluster:
        output([coracle(), "import", file, "--endpoints", cluster.first.endpoint])
        if not takes_writes(cluster, advice):
            fail(f"the cluster refuses writes at the advised {advice} MiB")
        too_little, enough = max(advice // 2, cores * CORE_MIB_MIN - 1), advice
        while enough - too_little > max(1, advice // 100):
            middle = (too_little + enough) // 2
            fits = takes_writes(cluster, middle)
            too_little, enough = (too_little, middle) if fits else (middle, enough)
    return {"advised_mib": advice, "needed_mib": enough, "ratio": advice / enough}


def main(parts: list[str]) -> None:
    need_redis_tools()
    for part in size(parts, parts[-1:]):
        with launcher.folder() as folder:
            write_dump(PARTS[part], folder / "dump.rdb")
            for layout in LAYOUTS.value.split(","):
                nodes, cores = map(int, layout.split("x"))
                sample = measure(folder / "dump.rdb", nodes, cores)
                report(f"{part}, {layout}", sample, "advised_mib needed_mib ratio")
