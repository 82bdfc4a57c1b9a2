"""redis-py, ioredis and loadgen keep working while nodes are added, drained and removed.

Needs nodes 1 to 3 and a spare 4 that advertise replicas, CORACLE_BINARY and LOADGEN_BINARY.
Clients keep their default number of retries. Plain ones use node 1, which is drained. Cluster
clients are only given node 2, which is removed.
"""

import atexit
import json
import os
import subprocess
import tempfile
import threading
import time
from pathlib import Path

import redis
from redis.cluster import LoadBalancingStrategy, RedisCluster

from cases import CORE_PORTS, PLAIN_PORTS, Skip, case, equal, run, true

HOST = "127.0.0.1"
PLAIN = PLAIN_PORTS[0]
SEED = CORE_PORTS[len(CORE_PORTS) // len(PLAIN_PORTS)]
KEYS = 40
PATIENCE = 60

scratch = tempfile.TemporaryDirectory()
stop = threading.Event()
workers = []
loads = {}


def start(*command):
    pipe = subprocess.PIPE
    child = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True)
    atexit.register(child.kill)
    return child


def output(child):
    text = child.communicate(timeout=2 * PATIENCE)[0]
    true(child.returncode == 0, f"status {child.returncode}: {text[-550:]}")
    return text


def ctl(line):
    flags = ["--endpoints", f"{HOST}:{PLAIN}", "-o", "json"]
    return json.loads(output(start(os.environ["CORACLE_BINARY"], "ctl", *line.split(), *flags)))


def loadgen(port, *flags):
    return start(os.environ["LOADGEN_BINARY"], "--quiet", "--endpoints", f"{HOST}:{port}", *flags)


class Worker(threading.Thread):
    """Counts the rounds that a generator yields, until the first error."""

    def __init__(self, name, rounds):
        super().__init__(name=name, daemon=True)
        self.rounds, self.done, self.error = rounds, 0, None
        workers.append(self)
        self.start()

    def run(self):
        try:
            for _ in self.rounds:
                self.done += 1
                if stop.wait(0.01):
                    return
        except Exception as error:
            self.error = error


def python_rounds(name, client):
    """Counters show a write that is lost or applied twice, and a stale read."""
    count = 0
    while True:
        count += 1
        for key in (f"{name}:{n}" for n in range(KEYS)):
            equal(client.incr(key), count, key)
            equal(int(client.get(key)), count, key)
        yield


def ioredis_rounds(reads):
    child = start("node", Path(__file__).with_name("ioredis_rounds.js"), str(SEED), reads)
    while True:
        print(file=child.stdin, flush=True)
        equal(child.stdout.readline(), "done\n", "round")
        yield


def all_make_a_round():
    deadline = time.monotonic() + PATIENCE
    for worker, before in [(worker, worker.done) for worker in workers]:
        while worker.done < before + 2:
            true(worker.is_alive(), f"{worker.name}: {worker.error!r}")
            true(time.monotonic() < deadline, f"{worker.name} hangs")
            worker.join(0.05)


def change(line):
    moves = ctl(f"{line} --wait --timeout {PATIENCE}")["moves"]
    true(moves, "no shard has moved")
    all_make_a_round()


@case("redis-py and loadgen start")
def _():
    ctl(f"status --wait --timeout {PATIENCE}")
    replicas = LoadBalancingStrategy.ROUND_ROBIN_REPLICAS
    clients = {
        "plain": redis.Redis(HOST, PLAIN),
        "cluster": RedisCluster(HOST, SEED),
        "replicas": RedisCluster(HOST, SEED, load_balancing_strategy=replicas),
    }
    equal(len(clients["replicas"].nodes_manager.slots_cache[5000]), 3, "replicas of a slot")
    for name, client in clients.items():
        Worker(f"redis-py {name}", python_rounds(name, client))
    load = "--seconds 0 --warmup 0 --rate 200 --keys 2000 --read-ratio 0.3 --fail-on-error".split()
    for name, port, mode in [("plain", PLAIN, []), ("cluster", SEED, ["--cluster"])]:
        acked = f"{scratch.name}/{name}"
        loads[acked] = loadgen(port, *mode, *load, "--key-prefix", name, "--verify-acked", acked)
    all_make_a_round()


@case("ioredis starts")
def _():
    if not Path(os.environ["NODE_PATH"], "ioredis").is_dir():
        raise Skip("ioredis is not installed, see step environment")
    for reads in ["master", "all", "slave"]:
        Worker(f"ioredis {reads}", ioredis_rounds(reads))
    all_make_a_round()


@case("a node is added")
def _():
    change("node add 4")


@case("a shard is moved away from its leader")
def _():
    now = ctl("query")
    change(f"move 0 {next(n for n, ids in now['sets'].items() if now['leaders'][0] not in ids)}")


@case("a node is drained and added again")
def _():
    change("node drain 1")
    change("node add 1")


@case("a node is removed")
def _():
    change("node remove 2")
    equal(ctl("query")["removed"], [2])
    all_make_a_round()


@case("loadgen has seen no error, and no write is lost")
def _():
    stop.set()
    equal(len(loads), 2, "loads")
    for acked, load in loads.items():
        load.terminate()
        output(load)
        output(loadgen(PLAIN, "--check-acked", acked))


@case("a new client finds all keys")
def _():
    equal(len(set(RedisCluster(HOST, CORE_PORTS[-1]).scan_iter("replicas:*"))), KEYS)


run("changes")
