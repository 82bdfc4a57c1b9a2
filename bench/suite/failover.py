"""What failures cost: the pause after a kill, elections under load, redelivery, and lost jobs.

`kills` kills three nodes of 64 shards in turn. `busy` counts the elections under full load,
beside a busy loop for each CPU. `sentinel` runs the long form of
tests/clients/failover.py on Coracle and on Redis. About twenty minutes.
"""

import binascii
import os
import socket
import statistics
import sys
import time
from contextlib import ExitStack
from functools import partial

from harness import launcher, options, programs
from harness.launcher import HOST, Cluster, Server
from harness.loads import CLOSED
from harness.options import Option, Run, pause, size
from harness.programs import REDIS, ROOT, need, output, running
from harness.turns import Sample, compare, report, take_turns

from . import job_queues
from .builds import OLD, other_build

PARTS = ["kills", "busy", "redelivery", "sentinel"]
KILLS = Option("kills", 50, "nodes that are killed in `kills`", quick=1)
JOBS = Option("jobs", 10_000, "jobs of each library in `sentinel`")
ROUNDS = options.rounds(5)
MORE_OPTIONS = [job_queues.SECONDS, job_queues.PYTHON, job_queues.NODE_PATH, REDIS]
SHARDS, SLOTS = 64, 16_384
KEY_OF_SHARD = {binascii.crc_hqx(b"%d" % n, 0) % SLOTS * SHARDS // SLOTS: n for n in range(9999)}


def start_builds(stack: ExitStack) -> dict[str, Cluster]:
    old, settings = other_build(OLD.value), launcher.layout(SHARDS, "")
    builds = ({"before": old} if old else {}) | {"now": programs.coracle()}
    return {it: stack.enter_context(launcher.coracle(3, settings, builds[it])) for it in builds}


def write_to_all_shards(server: Server) -> None:
    keys = list(KEY_OF_SHARD.values())
    while keys:
        with ExitStack() as stack:
            connect = partial(socket.create_connection, (HOST, server.port), 60)
            links = {key: stack.enter_context(connect()) for key in keys}
            for key, link in links.items():
                link.sendall(b"SET %d x\r\n" % key)
            keys = [key for key, link in links.items() if link.recv(1) != b"+"]


def kill_next(cluster: Cluster) -> Sample:
    cluster.servers.append(cluster.servers.pop(0))
    victim, survivor = cluster.servers[:2]
    write_to_all_shards(survivor)
    began = time.monotonic()
    victim.process.kill()
    write_to_all_shards(survivor)
    seconds = time.monotonic() - began
    victim.process.wait()
    victim.start()
    cluster.until_led()
    pause(0.5)
    return {"seconds": seconds}


def kills(stack: ExitStack) -> None:
    sides = {side: partial(kill_next, it) for side, it in start_builds(stack).items()}
    for side, samples in take_turns(sides, KILLS.value).items():
        times = [it["seconds"] for it in samples]
        figures = {"median_s": statistics.median(times), "worst_s": max(times)}
        report(f"until all shards take writes, {side}", figures, "median_s worst_s")


def elections(cluster: Cluster) -> int:
    return sum(it.number("coracle_elections_won") for it in cluster.servers)


def overload(cluster: Cluster) -> Sample:
    before = elections(cluster)
    sample = CLOSED.but(pipeline=64, seconds=6).run(cluster)
    return sample | {"elections": elections(cluster) - before}


def busy(stack: ExitStack) -> None:
    sides = {side: partial(overload, it) for side, it in start_builds(stack).items()}
    for _ in range(size(len(os.sched_getaffinity(0)), 1)):
        stack.enter_context(running([sys.executable, "-c", "while True: pass"]))
    for side, samples in compare("writes, 1,024 in flight", sides, ROUNDS.value).items():
        print(f"  {side}: {sum(it['elections'] for it in samples):.0f} elections in all")


def redelivery(stack: ExitStack) -> None:
    job_queues.need_library("celery")
    settings = {"without redelivery": [], "with redelivery": ['redeliver = ["celery*"]']}
    clusters = {side: stack.enter_context(launcher.coracle(3, it)) for side, it in settings.items()}
    for cluster in clusters.values():
        cluster.until_colocated()
    launcher.settle()
    for db in size([100, 0], [100]):
        places = {
            f"database {db}, {side}": job_queues.Place(it, db) for side, it in clusters.items()
        }
        job_queues.compare_library("celery", places, ROUNDS.value)


def sentinel(_: ExitStack) -> None:
    if Run.is_quick:
        return print("The client tests run the short form of `sentinel`.")
    for library in ("celery", "sidekiq", "bullmq", "rq"):
        job_queues.need_library(library)
    env = {"CORACLE_BINARY": programs.coracle(), "NODE_PATH": job_queues.node_path()}
    env = os.environ | env | {"QUEUE_JOBS": str(JOBS.value)}
    command = [job_queues.python(), "-B", ROOT / "tests/clients/failover.py", "measure"]
    for side, words in [("Coracle", []), ("Redis", [need(REDIS.value)])]:
        print(f"{side}\n{output([*command, *words], env=env)}")


def main(parts: list[str]) -> None:
    for part in (kills, busy, redelivery, sentinel):
        if part.__name__ in parts:
            with ExitStack() as stack:
                part(stack)
