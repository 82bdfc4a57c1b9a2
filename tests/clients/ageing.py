"""Nodes do not grow while their live data stays the same.

Queues, expiring keys, scripts and short connections run at a fixed rate for AGEING_MINUTES, by
default 60. Names of keys, consumers, channels and scripts keep changing, so whatever a node keeps
for one of them adds up. The first third fills logs and caches. The last third is compared with the
second. AGEING_SAMPLES names a file for all samples. Needs CORACLE_PLAIN_PORTS; see tests/README.md.
"""

import csv
import itertools
import os
import socket
import statistics
import struct
import subprocess
import sys
import threading
import time
from pathlib import Path

import redis
from cases import PLAIN_PORTS, case, equal, run, true

SECONDS = 60 * float(os.environ.get("AGEING_MINUTES", 60))
SAMPLE_SECONDS = 5
MIB = 1 << 20
COLOCATED = 100

# What each figure may gain from the second third to the last: a part of itself, and an amount.
# A leak of 200 bytes for each round of one load is 6 MiB in that time.
ALLOWED = {
    "resident": (0, 4 * MIB),
    "data": (0.05, MIB),
    "disk": (0.1, 0),
    "descriptors": (0, 4),
    "threads": (0, 0),
}

RELEASE = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end"
LIMIT = "redis.call('INCR', KEYS[1]) return redis.call('EXPIRE', KEYS[1], 10)"
TRANSFER = "redis.call('DECR', KEYS[1]) return redis.call('INCR', KEYS[2])"
WITH_UNDECLARED_KEY = "return redis.call('SET', 'found:' .. ARGV[1], 1, 'EX', 10)"


def connect(number, **options):
    return redis.Redis(port=PLAIN_PORTS[number % len(PLAIN_PORTS)], retry=None, **options)


def list_queues():
    """Jobs with a hash each, as in BullMQ, and a queue with redelivery, as in Celery."""
    producer, worker = connect(0, db=COLOCATED), connect(1, db=COLOCATED)
    for n in itertools.count():
        queue, job = f"wait:{n // 100}", f"job:{n}"
        producer.pipeline().hset(job, "data", "x" * 500).lpush(queue, job).execute()
        equal(worker.blmove(queue, "active", 10, "RIGHT", "LEFT"), job.encode())
        worker.pipeline().lrem("active", 1, job).delete(job).execute()
        producer.lpush("redelivered", job)
        equal(worker.brpop("redelivered", 10)[1], job.encode())
        yield


def stream_queues():
    producer, worker = connect(1), connect(2)
    producer.xgroup_create("events", "workers", mkstream=True)
    for n in itertools.count():
        consumer = f"worker:{n // 50}"
        added = producer.xadd("events", {"data": "x" * 200}, maxlen=1000)
        worker.xreadgroup("workers", consumer, {"events": ">"}, block=10_000)
        equal(worker.xack("events", "workers", added), 1)
        if n % 50 == 49:
            worker.xgroup_delconsumer("events", "workers", consumer)
        producer.pipeline().zadd("due", {n: n}).zremrangebyscore("due", 0, n - 1000).execute()
        yield


def expiring_keys():
    client = connect(2)
    for n in itertools.count():
        pipeline = client.pipeline(transaction=False)
        for size in (20, 300, 4096):
            pipeline.set(f"session:{size}:{n}", "x" * size, ex=20)
        pipeline.execute_command("HSETEX", "fields", "EX", 20, "FIELDS", 1, n, "x" * 50)
        pipeline.sadd(f"seen:{n}", n).expire(f"seen:{n}", 20).execute()
        equal(len(client.get(f"session:4096:{n}")), 4096)
        yield


def scripts():
    client, colocated = connect(0), connect(1, db=COLOCATED)
    for n in itertools.count():
        true(colocated.set(f"lock:{n}", n, nx=True, px=30_000), "the lock is free")
        equal(colocated.eval(RELEASE, 1, f"lock:{n}", n), 1)
        client.eval(LIMIT, 1, f"rate:{n // 10}")
        client.eval(TRANSFER, 2, f"account:{n % 100}", f"account:{n * 7 % 100}")
        client.eval(WITH_UNDECLARED_KEY, 0, n)
        # Enough of these to fill the script cache in the first minutes.
        equal(client.eval(f"return {n} --{'x' * 2000}", 0), n)
        yield


def short_connections():
    """Each leaves something behind, and every other one ends with a reset."""
    for n in itertools.count():
        lines = [
            f"SUBSCRIBE channel:{n}",
            f"PSUBSCRIBE pattern:{n}:*",
            f"WATCH watched:{n}\r\nMULTI\r\nSET watched:{n} 1",
            f"HELLO 3\r\nCLIENT TRACKING ON\r\nSET tracked:{n} 1 EX 10\r\nGET tracked:{n}",
            f"BLPOP empty:{n} 0",
            f"BRPOP redelivered:{n} 0",
            f"SET half:{n} 1 EX 10\r\n*3\r\n$3\r\nSET\r\n$100000\r\nunfinished",
        ]
        port = PLAIN_PORTS[n % len(PLAIN_PORTS)]
        with socket.create_connection(("127.0.0.1", port), 30) as link:
            link.sendall(f"CLIENT SETNAME short-{n}\r\n{lines[n % len(lines)]}\r\n".encode())
            true(link.recv(4096).startswith(b"+OK"), "the connection is served")
            link.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", n % 2, 0))
            yield


class Load(threading.Thread):
    """Runs rounds on a schedule. It never catches up, so a pause causes no burst."""

    ROUNDS_PER_SECOND = 25

    def __init__(self, rounds):
        super().__init__(name=rounds.__name__, daemon=True)
        self.rounds, self.count, self.error = rounds, 0, None

    def run(self):
        due = time.monotonic()
        try:
            for _ in self.rounds():
                self.count += 1
                due = max(due + 1 / self.ROUNDS_PER_SECOND, time.monotonic())
                time.sleep(max(0, due - time.monotonic()))
        except Exception as error:
            self.error = error


def measure(client):
    info = client.info()
    process = Path(f"/proc/{info['process_id']}")
    status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    # Its status says that a file was removed while it counted.
    du = subprocess.run(["du", "-sk", client.config_get("dir")["dir"]], capture_output=True)
    return {
        "resident": int(status["VmRSS"].split()[0]) << 10,
        "data": info["coracle_data_memory_bytes"],
        "disk": int(du.stdout.split()[0]) << 10,
        "descriptors": len(os.listdir(process / "fd")),
        "threads": int(status["Threads"]),
    }


def age():
    """The samples of each node."""
    loads = [Load(it) for it in (list_queues, stream_queues, expiring_keys, scripts)]
    loads.append(Load(short_connections))
    nodes = [connect(number) for number in range(len(PLAIN_PORTS))]
    samples, began = [[] for _ in nodes], time.monotonic()
    for load in loads:
        load.start()
    with open(os.environ.get("AGEING_SAMPLES", os.devnull), "w", buffering=1) as file:
        table = csv.writer(file)
        table.writerow(["seconds", "node", *ALLOWED])
        while (seconds := time.monotonic() - began) < SECONDS:
            for load in loads:
                true(load.error is None, f"{load.name}, round {load.count}: {load.error!r}")
            for number, node in enumerate(nodes):
                samples[number].append(measure(node))
                table.writerow([round(seconds), number + 1, *samples[number][-1].values()])
            time.sleep(SAMPLE_SECONDS)
    for load in loads:
        print(f"# {load.name}: {load.count} rounds")
        true(load.count > SECONDS * Load.ROUNDS_PER_SECOND / 5, f"{load.name} has hardly run")
    return samples


@case("memory, disk and descriptors stay level")
def _():
    grown = []
    for number, samples in enumerate(age(), 1):
        third = len(samples) // 3
        for name, (part, amount) in ALLOWED.items():
            values = [sample[name] for sample in samples]
            # Logs and checkpoints come and go, so their peaks are compared.
            level = max if name == "disk" else statistics.median
            middle, last = level(values[third:-third]), level(values[-third:])
            line = f"node {number}, {name}: {middle:,.0f}, then {last:,.0f}"
            print(f"# {line}")
            if last > middle * (1 + part) + amount:
                grown.append(line)
    true(not grown, "; ".join(grown))


if not PLAIN_PORTS:
    sys.exit("CORACLE_PLAIN_PORTS is not set")
run("ageing")
