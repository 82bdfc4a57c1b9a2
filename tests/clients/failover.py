"""Applications survive the loss of their own node, with the examples of the manual.

It starts nodes of CORACLE_BINARY, and each fault hits the one with the most clients. With
QUEUE_JOBS, each hits every machine in turn, and Celery, Sidekiq and BullMQ do at least so many
jobs. Logs and data are kept if a case fails.

`failover.py WORDS` runs the cases that have these words in their names.
`failover.py measure [REDIS_SERVER]` only prints the figures of the long form.
"""

import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

import machines
import reconnects
import redis
from applications import LIBRARIES, Application
from cases import Skip, case, equal, run, true, wait_until
from machines import HOSTS, PASSWORD, Coracle, Machine, RedisWithSentinels, example
from queues import PATIENCE, PYTHON, Process

REFUSAL = machines.enter_private_network()
JOBS = int(os.environ.get("QUEUE_JOBS", 0))
SETTINGS = example("job-queues.md", "Connect")
MEASURED = ["Celery", "Sidekiq", "BullMQ"]
FAULTS = [
    Machine.stopped,
    Machine.killed,
    Machine.paused,
    Machine.cut_off_from_one,
    Machine.cut_off,
]
# The least seconds of a fault in the long form: enough for Redis to fail over.
FAULT_SECONDS = 10
CALM_SECONDS = 300 if JOBS else 8
HAPROXY_CFG = machines.ROOT / "deploy/haproxy.cfg"

# Like the chart's Service, it gives each connection to another node that is ready.
ONE_ADDRESS = """
listen sentinels
    bind 127.0.0.1:26379
    balance roundrobin
    timeout connect 1s
    timeout client 1d
    timeout server 1d
    option httpchk GET /ready
""" + "".join(f"    server {it} {it}:26379 check port 7379 inter 1s\n" for it in HOSTS)

FILL_THE_NODES = """
import itertools
from with_celery import work
for number in itertools.count():
    work.delay(number, "x" * 100_000)
    print(number)
"""


@contextlib.contextmanager
def running(kind, *arguments, **options):
    """Yields the servers, and a function that makes an application."""
    missing = [it for it in ("node", "sidekiq", "haproxy") if not shutil.which(it)]
    if REFUSAL or missing:
        raise Skip(REFUSAL or f"{missing[0]} is not installed")
    folder = Path(tempfile.mkdtemp(prefix="coracle-failover-"))
    print(f"logs and data are in {folder}", flush=True)
    with contextlib.ExitStack() as stack:

        def application(library, more_settings="", starts=True, sentinel=None, is_supervised=False):
            it = Application(library, folder, more_settings, sentinel)
            stack.callback(it.stop)
            if starts:
                it.start_worker(is_supervised)
                rate = 3 if library not in MEASURED else 70 if JOBS else 20
                it.start_producer(rate, is_steady=JOBS > 0 and library in MEASURED)
            return it

        servers = kind(folder, *arguments, **options)
        stack.callback(servers.remove)
        yield servers, application
    shutil.rmtree(folder)


@contextlib.contextmanager
def haproxy(servers, configuration, **variables):
    env = {"PATH": os.environ["PATH"]} | variables
    command = ["haproxy", "-db", "-f", configuration]
    process = Process("HAProxy", command, servers.folder / "haproxy.log", env=env)

    def listens():
        process.check_running()
        return f"pid={process.child.pid}," in subprocess.check_output(["ss", "-tlnp"], text=True)

    try:
        wait_until("HAProxy listens", listens, every=0.1)
        yield process
        process.check_running()
    finally:
        process.kill()


def wait_for_all_shards(connect):
    """Jobs go on at one node, while a broken link may leave others without a leader."""

    def are_served():
        with contextlib.suppress(redis.RedisError):
            # They stay open, so that a load balancer spreads them.
            clients = [connect(socket_timeout=3) for _ in range(12)]
            return all(it.mset({f"probe:{n}": n for n in range(64)}) for it in clients)

    wait_until("new clients can write to all shards", are_served, PATIENCE, every=0.3)


def stay_calm(servers, applications, seconds):
    wait_for_work(applications)
    reconnected, hosts = reconnects.watch(servers, applications, seconds)
    equal(reconnected, [], "programs that have reconnected without a fault")
    equal(len(hosts), 1, "nodes with clients")


def wait_for_work(applications):
    for it in applications:
        it.wait_for_work()


def survive(servers, applications, fault, machine, seconds=0, connect=None):
    """The applications must go on before the fault is repaired. `connect` makes a client in their
    way, if that is not by Sentinel."""
    if fault is Machine.cut_off_from_one and isinstance(servers, Coracle):
        # Otherwise nobody would miss the link. Leaderships return some time after a fault.
        leads = partial(servers.leads_a_shard, machine.next)
        wait_until("the peer leads a shard", leads, 2 * PATIENCE, every=0.3)
    began = time.time()
    with fault(machine):
        end = time.monotonic() + seconds
        wait_until("the fault has lasted", lambda: time.monotonic() > end)
        if fault is Machine.cut_off_from_one:
            wait_for_all_shards(connect or servers.master)
        wait_for_work(applications)
    servers.settle()
    wait_for_work(applications)
    pauses = (f"{it.library} {it.longest_pause(began, time.time()):.1f}" for it in applications)
    print(f"{machine.host} {fault.__name__}: seconds without a job:", *pauses, flush=True)


def busiest(servers):
    return max(servers.machines, key=lambda it: servers.client(it.host).info()["connected_clients"])


def survive_all(servers, applications):
    wait_for_work(applications)
    for fault in FAULTS:
        for machine in servers.machines if JOBS else [busiest(servers)]:
            survive(servers, applications, fault, machine, FAULT_SECONDS if JOBS else 0)
    counted = [it.stored for it in applications if it.library in MEASURED]
    wait_until("all jobs are sent", lambda: min(map(len, counted)) >= JOBS, PATIENCE + JOBS / 10)


def count_lost(applications):
    """Ends the producers, and gives jobs time to return to their queues."""
    for it in applications:
        it.has_enough.set()
        it.feeder.join(PATIENCE)
    end = time.monotonic() + PATIENCE

    def is_over():
        return time.monotonic() > end or not any(it.missing() for it in applications)

    wait_until("the end", is_over, 2 * PATIENCE, every=0.3)
    for it in applications:
        counts = f"{len(it.stored)} acknowledged, {len(it.missing())} lost"
        print(f"{it.library}: {counts}, {it.duplicates()} duplicates", flush=True)
    return sum(len(it.missing()) for it in applications)


@case("six libraries lose no job while their node is stopped, killed, paused and cut off")
def _():
    with running(Coracle, SETTINGS) as (servers, application):
        *others, dramatiq = applications = [application(it) for it in LIBRARIES]
        stay_calm(servers, applications, CALM_SECONDS)
        survive_all(servers, applications)
        dramatiq.has_enough.set()
        dramatiq.feeder.join(PATIENCE)
        equal(count_lost(others), 0, "lost jobs")
        # Dramatiq keeps a job whose reply was lost until its worker has ended.
        kept = str(servers.client(HOSTS[0]).hvals("dramatiq:default.msgs"))
        equal([it for it in dramatiq.missing() if f'"args":[{it}]' not in kept], [], "lost jobs")


@case("libraries agree on a master behind one address for all Sentinels")
def _():
    with running(Coracle, SETTINGS) as (servers, application):
        (servers.folder / "service.cfg").write_text(ONE_ADDRESS)
        with haproxy(servers, servers.folder / "service.cfg"):
            libraries = [*MEASURED, "RQ", "node-redis"]
            applications = [application(it, sentinel="127.0.0.1") for it in libraries]
            stay_calm(servers, applications, min(CALM_SECONDS, 30))
            for fault in (Machine.stopped, Machine.killed):
                survive(servers, applications, fault, busiest(servers))
            equal(count_lost(applications), 0, "lost jobs")


@case("three libraries fail over with TLS")
def _():
    with running(Coracle, SETTINGS, tls=True) as (servers, application):
        applications = [application(it, example("failover.md", it)) for it in MEASURED]
        wait_for_work(applications)
        survive(servers, applications, Machine.stopped, busiest(servers))
        equal(count_lost(applications), 0, "lost jobs")


@case("HAProxy moves clients without timeouts, and their scripts, to other nodes")
def _():
    with running(Coracle, SETTINGS) as (servers, application), haproxy(servers, HAPROXY_CFG):
        url = f"redis://:{PASSWORD}@127.0.0.1"
        plain = f"options = {{}}\napp = Celery(broker={url!r}, backend={url!r})\n"
        applications = [
            application("Celery", plain + "app.conf.broker_transport_options = options")
        ]
        wait_for_work(applications)
        connect = partial(servers.client, "127.0.0.1")
        sha = connect().script_load("return 7")
        for fault in FAULTS if JOBS else [Machine.killed, Machine.paused, Machine.cut_off_from_one]:
            survive(servers, applications, fault, busiest(servers), connect=connect)
        equal([servers.client(it).evalsha(sha, 0) for it in ["127.0.0.1", *HOSTS]], [7] * 4)
        equal(count_lost(applications), 0, "lost jobs")


@case("HAProxy checks nodes that require TLS and client certificates")
def _():
    with (
        running(Coracle, SETTINGS, tls=True, client_certificates="required") as (servers, _),
        haproxy(servers, HAPROXY_CFG, CORACLE_CACERT=servers.folder / "ca.crt") as proxy,
    ):
        # Nodes begin as up, so only one that returns proves that a check has passed.
        with servers.machines[0].killed():
            wait_until("the node is dropped", lambda: "node1 is DOWN" in proxy.log.read_text())
            wait_for_all_shards(partial(servers.client, "127.0.0.1"))
        wait_until("the node is taken back", lambda: "node1 is UP" in proxy.log.read_text())


@case("a Celery worker drains nodes that its producer has filled")
def _():
    with running(Coracle, 'sentinel_port = 26379\nmaxmemory = "96MiB"') as (servers, application):
        celery = application("Celery", starts=False)
        log = celery.folder / "filler.log"
        filler = Process("filler", [PYTHON, "-u", "-c", FILL_THE_NODES], log, cwd=celery.folder)
        filler.child.wait(2 * PATIENCE)
        true(redis.OutOfMemoryError.__name__ in log.read_text(), log.read_text()[-300:])
        celery.stored = {int(it) for it in log.read_text().splitlines() if it.isdigit()}
        true(len(celery.stored) > 50, f"only {len(celery.stored)} jobs fit")
        celery.start_worker()
        wait_until("all jobs are done", lambda: not celery.missing(), 2 * PATIENCE, every=0.3)
        celery.processes[0].check_quiet()


def measure(program=None):
    system = (RedisWithSentinels, program) if program else (Coracle, SETTINGS)
    with running(*system) as (servers, application):
        # A failover of Redis can end the worker of Celery.
        applications = [application(it, is_supervised=True) for it in [*MEASURED, "RQ"]]
        survive_all(servers, applications)
        count_lost(applications)


if __name__ == "__main__":
    if sys.argv[1:2] == ["measure"]:
        measure(*sys.argv[2:])
    else:
        run("failover", " ".join(sys.argv[1:]))
