"""Scripts that find their keys as they run, in databases 0 and 100: three nodes against Redis.

listed          adds up one field of 1,000 and of 10,000 listed hashes
chain           follows a chain of 1,000 and of 10,000 strings
listed-remote   those two on five nodes, through one that lacks the replica of database 100 and
chain-remote    some of database 0
bullmq          BullMQ's clean() of 50,000 jobs
rq              RQ's empty() of 60,000 jobs
bloom           sets seven bits in a string of 60 KB and of 6 MB

Redis has `appendfsync always`. CPU is that of all servers for one call, less what they use when
idle. A part has new servers, and takes about a minute. A refusal or a timeout is printed in place
of the figures.
"""

import os
import random
import statistics
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial

from harness import launcher, options, programs, scripts
from harness.launcher import Cluster
from harness.options import Option, fail, pause, size
from harness.programs import PIPES, REDIS, ROOT, RUN_SECONDS, need
from harness.scripts import BATCH, Script, Words
from harness.turns import Sample, Turn, ratio, table, take_turns

from .job_queues import NODE_PATH, PYTHON, Place, need_library, node_path, python
from .sizes import REDIS_FLAGS, Client, WrongReply, bulk, connected

PARTS = ["listed", "chain", "listed-remote", "chain-remote", "bullmq", "rq", "bloom"]
ROUNDS = options.rounds(3)
SECONDS = Option("seconds-each", 0.6, "least length of a turn", quick=0.05, least=0.05)
KEYS = Option("keys", 1000, "the smaller number of keys; the other is ten times that", quick=5)
JOBS = Option("jobs", 0, "jobs of each library; 0 for 50,000 and 60,000", quick=50, least=0)
JOB_ROUNDS = Option("job-rounds", 1, "turns of each side with a library")
RQ_TIMEOUT = Option("rq-timeout", 0, "of redis-py, in seconds; 0 for its default", least=0)
MORE_OPTIONS = [PYTHON, NODE_PATH]

DATABASES = [0, 100]
FILTER_BYTES = (60_000, 6_000_000)
ADD = "for _, bit in ipairs(ARGV) do redis.call('SETBIT', KEYS[1], bit, 1) end return #ARGV"
BITS_PER_ADD = 7
IDLE_SECONDS = 0.2
IDLE_SAMPLES = 7
# A turn waits so long for the work that the one before has left, such as a checkpoint.
CALM_SECONDS = 3
CALM_CPUS = 0.02
# Followers apply a write after its reply.
TRAILING_SECONDS = 0.1


def encode(words: Words) -> bytes:
    return b"*%d\r\n%b" % (len(words), b"".join(bulk(str(it).encode()) for it in words))


@contextmanager
def client_of(place: Place) -> Iterator[Client]:
    with connected(place.cluster.servers[place.node]) as client:
        client.expect(f"SELECT {place.database}", "+OK")
        yield client


def fill(place: Place, commands: list[Words]) -> None:
    with client_of(place) as client:
        for at in range(0, len(commands), BATCH):
            some = commands[at : at + BATCH]
            client.link.sendall(b"".join(map(encode, some)))
            for _ in some:
                if not (got := client.line()).startswith((":", "+")):
                    fail(f"filling database {place.database}: got {got!r}")


def bloom(prefix: str, length: int) -> Script:
    """The call lacks its bits, which differ each time."""
    return Script([("SETBIT", prefix, 8 * length - 1, 1)], ("EVAL", ADD, 1, prefix), BITS_PER_ADD)


def busy_cpus(cluster: Cluster) -> float:
    return sum(cluster.cpu_percents(IDLE_SECONDS)) / 100


def idle_cpus(cluster: Cluster) -> float:
    return statistics.median(busy_cpus(cluster) for _ in range(size(IDLE_SAMPLES, 1)))


def script_cost(place: Place, idle: float, script: Script, bit_count: int) -> Sample:
    """With a `bit_count`, each call gets random offsets below it."""
    cluster, calls = place.cluster, 0
    with client_of(place) as client:
        programs.within(size(CALM_SECONDS, 0), lambda: busy_cpus(cluster) < idle + CALM_CPUS, 0)
        began, before = time.monotonic(), cluster.cpu_seconds()
        while not calls or time.monotonic() < began + SECONDS.value:
            bits = random.sample(range(bit_count), BITS_PER_ADD) if bit_count else []
            client.link.sendall(encode((*script.call, *bits)))
            if (got := client.line()) != f":{script.result}":
                if not got.startswith("-"):
                    fail(f"a script has returned {got!r} in place of {script.result}")
                raise WrongReply(f"after {time.monotonic() - began:.1f} s: {got}")
            calls += 1
        seconds = time.monotonic() - began
        pause(TRAILING_SECONDS)
        cpu = cluster.cpu_seconds() - before - idle * (time.monotonic() - began)
    return {"ms": 1000 * seconds / calls, "cpu_ms": 1000 * cpu / calls}


def answered(sides: dict[str, Turn], rounds: int) -> dict[str, list[Sample]]:
    """Takes turns. A side that is refused is reported, and left out from then on."""
    refused = set()

    def attempt(side: str) -> Sample:
        try:
            return {} if side in refused else sides[side]()
        except (WrongReply, TimeoutError) as error:
            if side.startswith("Redis"):
                fail(f"{side}: {error}")
            print(f"REFUSED: {side}: {error}")
            refused.add(side)
            return {}

    samples = take_turns({side: partial(attempt, side) for side in sides}, rounds)
    return {side: it for side, it in samples.items() if side not in refused}


@contextmanager
def nodes(count: int) -> Iterator[Cluster]:
    with launcher.coracle(count) as cluster:
        cluster.until_colocated()
        yield cluster


def compare_sizes(part: str) -> None:
    """Unless the part is remote, it uses the first node, which leads database 100."""
    name, _, remote = part.partition("-")
    make = {"listed": scripts.listed, "chain": scripts.chain, "bloom": bloom}[name]
    counts, unit, goal = (KEYS.value, 10 * KEYS.value), "keys", 12
    if name == "bloom":
        counts, unit, goal = size(FILTER_BYTES, (600, 60_000)), "bytes", 2
    labels = [f"{count:,} {unit}" for count in counts]
    with launcher.redis(1, REDIS_FLAGS) as redis, nodes(5 if remote else 3) as cluster:
        node = cluster.servers.index(cluster.without_database_100()) if remote else 0
        places = {"Redis": Place(redis)}
        places |= {f"database {it}": Place(cluster, it, node) for it in DATABASES}
        launcher.settle()
        idle = {side: idle_cpus(it.cluster) for side, it in places.items()}
        sides: dict[str, Turn] = {}
        for count, label in zip(counts, labels, strict=True):
            script, bit_count = make(f"{name}{count}", count), 8 * count if name == "bloom" else 0
            for side, place in places.items():
                fill(place, script.fill)
                turn = partial(script_cost, place, idle[side], script, bit_count)
                sides[f"{side}, {label}"] = turn
        samples = answered(sides, ROUNDS.value)
    small, large = (
        {side: it for side in places if (it := samples.get(f"{side}, {label}"))} for label in labels
    )
    for label, rows in zip(labels, (small, large), strict=True):
        print(table(f"{part}, {label}", rows, "ms cpu_ms", base="Redis"))
    print(f"{part}, growth of CPU (goal: at most × {goal})")
    for side in places:
        has_both = side in small and side in large
        print(f"  {side:39}{ratio(large[side], small[side], 'cpu_ms') if has_both else ' refused'}")


def library_time(
    start: Callable[[], AbstractContextManager[Cluster]], database: int, command: programs.Command
) -> Sample:
    """Each turn has new servers, because a script goes on after its client's timeout."""
    with start() as cluster:
        env = os.environ | {"NODE_PATH": node_path(), "QUEUE_NAME": "bench"}
        env["QUEUE_URL"] = f"redis://{cluster.first.endpoint}/{database}"
        with programs.running(command, env=env, **PIPES) as process:
            seconds, errors = process.communicate(timeout=RUN_SECONDS)
    if process.returncode != 0:
        raise WrongReply(errors.decode(errors="replace").strip().rpartition("\n")[2])
    return {"seconds": float(seconds)}


def compare_library(part: str) -> None:
    clients = ROOT / "tests/clients"
    if part == "bullmq":
        title, count = "BullMQ's clean()", JOBS.value or 50_000
        command = ["node", clients / "jobs/bullmq_sizes.js", "clean-alone", count]
    else:
        title, count = "RQ's empty()", JOBS.value or 60_000
        command = [python(), "-B", clients / "rq_empty.py", count, RQ_TIMEOUT.value]
    redis = partial(launcher.redis, 1, REDIS_FLAGS)
    sides: dict[str, Turn] = {"Redis": partial(library_time, redis, 0, command)}
    for database in DATABASES:
        sides[f"database {database}"] = partial(library_time, partial(nodes, 3), database, command)
    samples = answered(sides, JOB_ROUNDS.value)
    print(table(f"{title} of {count:,} jobs (goal: at most × 4)", samples, "seconds", base="Redis"))


def main(parts: list[str]) -> None:
    redis = need(REDIS.value, "install redis-server, or set REDIS")
    print("#", programs.output([redis, "--version"]).partition(" sha=")[0])
    for part in parts:
        if part in ("bullmq", "rq"):
            need_library(part)
            compare_library(part)
        else:
            compare_sizes(part)
