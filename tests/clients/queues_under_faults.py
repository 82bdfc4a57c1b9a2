"""Celery and BullMQ do each job once while other nodes fail and shards move.

It starts four nodes of CORACLE_BINARY. All workers and producers use node 1, which stays up.
QUEUE_JOBS is the number of jobs of each library in each database. Logs and data are kept if a case
fails.
"""

import itertools
import os
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from functools import partial
from pathlib import Path

from cases import case, run, true, wait_until
from queues import PATIENCE, Process, Queue

HOST = "127.0.0.1"
BINARY = os.path.abspath(os.environ["CORACLE_BINARY"])
JOBS = int(os.environ.get("QUEUE_JOBS", 400))
JOBS_PER_ROUND = 4000
# The clients' node leads database 100 until it is drained. The first node to be killed leads 108.
DATABASES = (0, 100, 108)


def free_ports():
    """They lie below those that Linux gives to outgoing connections."""
    for port in itertools.count(random.randrange(10_000, 17_000)):
        with socket.socket() as probe:
            try:
                probe.bind((HOST, port))
            except OSError:
                continue
        yield port


class Cluster:
    """Nodes 1 to 3, and the spare 4."""

    def __init__(self, folder):
        self.folder, self.nodes = folder, {}
        free = free_ports()
        ports = {node: [next(free) for _ in range(3)] for node in range(1, 5)}
        self.port = ports[1][0]
        cpus = sorted(os.sched_getaffinity(0))
        for node in ports:
            lines = [
                f'id = {node}\ncluster = "queues"\ndata_dir = "{folder}/node-{node}"',
                f'cores = [{cpus[node % len(cpus)]}]\nshard_count = 8\nwal.segment_size = "16MiB"',
                f'join = ["{HOST}:{self.port}"]' if node == 4 else "",
            ]
            for listed in [4] if node == 4 else [1, 2, 3]:
                plain, core, peer = ports[listed]
                lines.append(f'[[nodes]]\nid = {listed}\nhost = "{HOST}"\nport = {plain}')
                lines.append(f"core_port = {core}\npeer_port = {peer}")
            Path(folder, f"node-{node}.toml").write_text("\n".join(lines) + "\n")
            self.start(node)
        wait_until("node 4 joins", lambda: "spare" in self.ctl("status"))

    def start(self, node):
        path = f"{self.folder}/node-{node}"
        command = [BINARY, "node", "--config", f"{path}.toml"]
        self.nodes[node] = Process(f"node {node}", command, f"{path}.log")

    def ctl(self, line):
        """Returns when the cluster has settled, so that the next fault leaves a majority."""
        flags = f"--wait --timeout {PATIENCE} --endpoints {HOST}:{self.port}"
        command = [BINARY, "ctl", *line.split(), *flags.split()]
        result = subprocess.run(command, capture_output=True, text=True)
        true(result.returncode == 0, f"ctl {line}: {result.stdout[-300:]} {result.stderr}")
        return result.stdout

    def kill(self, node):
        self.nodes[node].check_running()
        self.nodes.pop(node).kill()

    def restart(self, node):
        self.start(node)
        self.ctl("status")

    def pause(self, node):
        self.nodes[node].child.send_signal(signal.SIGSTOP)

    def resume(self, node):
        self.nodes[node].child.send_signal(signal.SIGCONT)
        self.ctl("status")

    def move(self, change):
        true("to move" in self.ctl(f"node {change}"), f"{change}: no shard has moved")


def faults(cluster, rounds):
    """A node stays down or paused until the jobs of that step are done."""
    for number in range(rounds):
        killed, paused = (2, 3) if number % 2 == 0 else (3, 2)
        for action, subject in [
            (cluster.kill, killed),
            (cluster.restart, killed),
            (cluster.pause, paused),
            (cluster.resume, paused),
            (cluster.move, "add 4"),
            # From here on, the clients' node has no replica.
            (cluster.move, "drain 1"),
            (cluster.kill, 4),
            (cluster.restart, 4),
            (cluster.move, "add 1"),
            (cluster.move, "drain 4"),
        ]:
            yield f"{action.__name__} {subject}", partial(action, subject)


def run_jobs(queues, count, fault):
    """The fault begins while jobs are under way."""
    before = [queue.progress() for queue in queues]
    for queue in queues:
        queue.begin(count)
    wait_until("a job is done", lambda: [queue.progress() for queue in queues] != before)
    fault()
    for queue in queues:
        queue.finish()
        queue.check()


@case(f"Celery and BullMQ do {JOBS} jobs each, once, in databases {DATABASES}")
def _():
    folder = tempfile.mkdtemp(prefix="coracle-queues-")
    print(f"logs and data are in {folder}", flush=True)
    cluster = Cluster(folder)
    queues = []
    for database in DATABASES:
        url, logs = f"redis://{HOST}:{cluster.port}/{database}", Path(folder, f"db{database}")
        logs.mkdir()
        queues += [Queue(library, url, logs) for library in ("Celery", "BullMQ")]
    steps = list(faults(cluster, rounds=max(1, JOBS // JOBS_PER_ROUND)))
    run_jobs(queues, 1, lambda: None)
    for done, (name, fault) in enumerate(steps, 1):
        began, count = time.monotonic(), max(1, JOBS * done // len(steps) - queues[0].sent)
        print(f"{name}, during {count} jobs", end="", flush=True)
        try:
            run_jobs(queues, count, fault)
        finally:
            print(f": {time.monotonic() - began:.1f} s", flush=True)
    for queue in queues:
        queue.stop()
    for node in list(cluster.nodes):
        cluster.kill(node)
    shutil.rmtree(folder)


run("faults")
