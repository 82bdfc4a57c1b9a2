"""What the order of pipelines costs: the default against `pipeline_order = "bucket"`.

Two clusters take turns under loads of about a second. A load has 50 connections to the first node,
16 commands deep, on 100,000 keys, unless its title says otherwise. `conflicts` are those of each
batch that committed as a transaction. docs/benchmarks.md has the results.
"""

from collections.abc import Callable

from harness import launcher, options
from harness.launcher import Cluster
from harness.loads import Load, benchmark, pipe, set_command
from harness.options import Option, size
from harness.programs import need_redis_tools
from harness.turns import Sample, Turn, compare

ROUNDS = options.rounds(5)
NODES = Option("nodes", 0, "only clusters of this size; 0: both 1 and 3", quick=3, least=0)
CORES = Option("cores", 1, "cores of each node")
KEYS = 100_000
# Of the first turn, which only finds out how many requests take a second.
TRIAL_REQUESTS = 16_000

# Takes the number of requests that should last a second.
Timed = Callable[[Cluster, int], Sample]


def benchmarked(flags: str) -> Timed:
    return lambda cluster, requests: benchmark(cluster, requests, f"-P 16 -r {KEYS} -d 64 {flags}")


def piped(cluster: Cluster, requests: int) -> Sample:
    requests, before = size(requests, 200), cluster.cpu_seconds()
    commands = (set_command(b"key:%012d" % (n % KEYS), b"v" * 64) for n in range(requests))
    rate = requests / pipe(cluster.first, b"".join(commands))
    return {"rate": rate, "cpu_us": (cluster.cpu_seconds() - before) * 1e6 / requests}


def generated(flags: str, connections: int, depth: int, all_nodes: bool = False) -> Timed:
    """`loadgen`, with at least one connection for each node that it uses."""

    def run(cluster: Cluster, _requests: int) -> Sample:
        nodes = tuple(range(len(cluster.servers) if all_nodes else 1))
        load = Load(max(connections, len(nodes)), depth, seconds=1, keys=KEYS, value_size=64)
        return load.but(flags, plain=nodes).run(cluster)

    return run


def hot(counters: int, connections: int, depth: int) -> Timed:
    """`INCR` through all nodes. One in eight goes to a hot counter."""
    flags = f"--command incr --dist hotset:{counters / KEYS:f}:0.125"
    return generated(flags, connections, depth, all_nodes=True)


PARTS: dict[str, tuple[str, Timed]] = {
    "set-p1": ("SET, no pipeline", benchmarked("-P 1 -t set")),
    "get-p1": ("GET, no pipeline", benchmarked("-P 1 -t get")),
    "bucket": ("SET in one bucket", benchmarked("SET {tag}:__rand_int__ value")),
    "get": ("GET", benchmarked("-t get")),
    "set": ("SET", benchmarked("-t set")),
    "pipe": ("redis-cli --pipe", piped),
    "mset": ("MSET of 10 keys", benchmarked("-t mset")),
    "hset": ("HSET", benchmarked("HSET hash:__rand_int__ field value")),
    "mixed": ("SET and GET mixed", generated("--read-ratio 0.5", 50, 16)),
    "mixed-256": ("mixed, 1 connection, 256 deep", generated("--read-ratio 0.5", 1, 256)),
    "set-all": ("SET, all nodes", generated("", 50, 16, all_nodes=True)),
    "hot1": ("1 hot counter, all nodes", hot(1, 50, 16)),
    "hot100": ("100 hot counters, all nodes", hot(100, 50, 16)),
    "hot1-256": ("1 hot, 1 per node, 256 deep", hot(1, 1, 256)),
    "hot100-256": ("100 hot, 1 per node, 256 deep", hot(100, 1, 256)),
    # Last, because it leaves the disk busy.
    "set-4k": ("SET, 4 KiB", benchmarked("-r 20000 -d 4096 -t set")),
}


def side(cluster: Cluster, load: Timed) -> Turn:
    """Each turn has as many requests as the one before did in a second."""
    rate = size(None, 1) or load(cluster, TRIAL_REQUESTS)["rate"]

    def counters() -> list[int]:
        infos = [it.info("INFO all") for it in cluster.servers]
        names = ["coracle_transaction_conflicts", "coracle_transactions_committed"]
        return [sum(int(info[name]) for info in infos) for name in names]

    def turn() -> Sample:
        nonlocal rate
        before, sample = counters(), load(cluster, max(int(rate), 100))
        conflicts, batches = (new - old for new, old in zip(counters(), before, strict=True))
        rate = sample["rate"]
        return {"retries": 0, "batches": batches, "conflicts": conflicts / max(batches, 1)} | sample

    return turn


def main(parts: list[str]) -> None:
    need_redis_tools()
    for nodes in [NODES.value] if NODES.value else [1, 3]:
        print(f"nodes: {nodes}, cores of each: {CORES.value}")
        with (
            launcher.coracle(nodes, ['pipeline_order = "bucket"'], cores=CORES.value) as bucket,
            launcher.coracle(nodes, cores=CORES.value) as default,
        ):
            launcher.settle()
            piped(bucket, KEYS)
            piped(default, KEYS)
            for title, load in (PARTS[part] for part in parts):
                sides = {"bucket order": side(bucket, load), "default": side(default, load)}
                compare(title, sides, ROUNDS.value, "rate cpu_us retries batches conflicts")
