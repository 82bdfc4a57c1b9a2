"""Applications survive the loss of their own node, with the examples of the manual.

It starts nodes of CORACLE_BINARY, and each fault hits the one with the most clients. With
QUEUE_JOBS, each hits every machine in turn, and Celery, Sidekiq and BullMQ do at least so many
jobs. Logs and data are kept if a case fails.

`failover.py measure [REDIS_SERVER]` only prints the figures of that long form.
"""

import contextlib
import os
import shutil
import sys
import tempfile
import time
from pathlib import Path

import machines
import redis
from applications import LIBRARIES, Application
from cases import Skip, case, equal, run, true, wait_until
from machines import HOSTS, PASSWORD, Coracle, Machine, RedisWithSentinels, example
from queues import PATIENCE, PYTHON, Process

REFUSAL = machines.enter_private_network()
JOBS = int(os.environ.get("QUEUE_JOBS", 0))
SETTINGS = example("job-queues.md", "Connect")
MEASURED = ["Celery", "Sidekiq", "BullMQ"]
FAULTS = [Machine.stopped, Machine.killed, Machine.paused, Machine.cut_off]
# The least seconds of a fault in the long form: enough for Redis to fail over.
FAULT_SECONDS = 10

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

        def application(library, more_settings="", starts=True):
            it = Application(library, folder, more_settings)
            stack.callback(it.stop)
            if starts:
                it.start_worker()
                rate = 3 if library not in MEASURED else 70 if JOBS else 20
                it.start_producer(rate, is_steady=JOBS > 0 and library in MEASURED)
            return it

        servers = kind(folder, *arguments, **options)
        stack.callback(servers.remove)
        yield servers, application
    shutil.rmtree(folder)


def wait_for_work(applications):
    for it in applications:
        it.wait_for_work()


def survive(servers, applications, fault, machine, seconds=0):
    """The applications must go on before the fault is repaired."""
    began = time.time()
    with fault(machine):
        end = time.monotonic() + seconds
        wait_until("the fault has lasted", lambda: time.monotonic() > end)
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


@case("five libraries lose no job while their node is stopped, killed, paused and cut off")
def _():
    with running(Coracle, SETTINGS) as (servers, application):
        *others, dramatiq = applications = [application(it) for it in LIBRARIES]
        survive_all(servers, applications)
        dramatiq.has_enough.set()
        dramatiq.feeder.join(PATIENCE)
        equal(count_lost(others), 0, "lost jobs")
        # Dramatiq keeps a job whose reply was lost until its worker has ended.
        kept = str(servers.client(HOSTS[0]).hvals("dramatiq:default.msgs"))
        equal([it for it in dramatiq.missing() if f'"args":[{it}]' not in kept], [], "lost jobs")


@case("three libraries fail over with TLS")
def _():
    with running(Coracle, SETTINGS, tls=True) as (servers, application):
        applications = [application(it, example("failover.md", it)) for it in MEASURED]
        wait_for_work(applications)
        survive(servers, applications, Machine.stopped, servers.machines[0])
        equal(count_lost(applications), 0, "lost jobs")


@case("HAProxy moves clients without timeouts, and their scripts, to other nodes")
def _():
    with running(Coracle, SETTINGS) as (servers, application):
        command = ["haproxy", "-db", "-f", machines.ROOT / "deploy/haproxy.cfg"]
        haproxy = Process("HAProxy", command, servers.folder / "haproxy.log")
        url = f"redis://:{PASSWORD}@127.0.0.1/100"
        plain = f"options = {{}}\napp = Celery(broker={url!r}, backend={url!r})\n"
        applications = [
            application("Celery", plain + "app.conf.broker_transport_options = options")
        ]
        wait_for_work(applications)
        sha = servers.client("127.0.0.1").script_load("return 7")
        for fault in FAULTS if JOBS else [Machine.killed, Machine.paused]:
            survive(servers, applications, fault, busiest(servers))
        equal([servers.client(it).evalsha(sha, 0) for it in ["127.0.0.1", *HOSTS]], [7] * 4)
        equal(count_lost(applications), 0, "lost jobs")
        haproxy.check_running()
        haproxy.kill()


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
        applications = [application(it) for it in MEASURED]
        survive_all(servers, applications)
        count_lost(applications)


if __name__ == "__main__":
    measure(*sys.argv[2:]) if sys.argv[1:2] == ["measure"] else run("failover")
