"""The loads of the benchmark `counts`. Each is set up by a context manager."""

import hashlib
import importlib
import os
import random
import signal
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial

from . import launcher
from .connection import Connection
from .launcher import Server
from .options import size
from .programs import ROOT
from .scripts import ADD_JOB, JOBS_LIBRARY, Words

KEYS = 5000
VALUE = "v" * 64
# Calls of which the median counts. A tick disturbs some.
TIMED_CALLS = 15
IN_FLIGHT = 50


@dataclass(frozen=True)
class Running:
    # The time of one operation, given that of a sync.
    seconds: Callable[[float], float]
    # Makes many operations, and returns their number.
    repeat: Callable[[], int]


Load = Callable[[Server, int], AbstractContextManager[Running]]


def key(prefix: str = "key") -> str:
    return f"{prefix}:{random.randrange(KEYS):012}"


def fill(server: Server) -> None:
    with closing(Connection(server, 0)) as connection:
        connection.call([("SCRIPT", "LOAD", ADD_JOB)])
        for first in range(0, size(KEYS, 500), 500):
            connection.call([("SET", f"key:{n:012}", VALUE) for n in range(first, first + 500)])


def timed(act: Callable[[], object]) -> float:
    began = time.monotonic()
    act()
    return time.monotonic() - began


def median(seconds: Callable[[], float]) -> float:
    return statistics.median(seconds() for _ in range(size(TIMED_CALLS, 1)))


def commands(make: Callable[[], list[Words]], clients: int = IN_FLIGHT, each: int = 1) -> Load:
    """A client sends the commands of `make` at once. They count as `each` operations."""

    @contextmanager
    def load(server: Server, database: int) -> Iterator[Running]:
        def waves(count: int) -> int:
            for _ in range(size(count, 1)):
                # The server stands still meanwhile, so its batches are the same on any machine.
                if clients > 1:
                    server.process.send_signal(signal.SIGSTOP)
                    os.waitpid(server.process.pid, os.WUNTRACED)
                for connection in connections:
                    connection.send(make())
                if clients > 1:
                    server.process.send_signal(signal.SIGCONT)
                for connection in connections:
                    connection.receive()
            return size(count, 1) * clients * each

        random.seed(1)
        with ExitStack() as stack:
            connect = partial(Connection, server, database)
            connections = [stack.enter_context(closing(connect())) for _ in range(clients)]
            waves(3)
            once = partial(timed, lambda: connections[0].call(make()))
            count = 400 if clients == 1 else 40 if each == 1 else 8000 // (clients * each)
            yield Running(lambda _: median(once), partial(waves, count))

    return load


@contextmanager
def wake(server: Server, database: int) -> Iterator[Running]:
    """From a push to the reply to the pop that has waited for it."""

    def push() -> None:
        producer.call([("LPUSH", "jobs", VALUE)])
        worker.receive()

    def once(sync_seconds: float) -> float:
        worker.send([("BRPOP", "jobs", 0)])
        time.sleep(max(2 * sync_seconds, 0.02))
        return timed(push)

    connect = partial(Connection, server, database)
    with closing(connect()) as producer, closing(connect()) as worker:
        yield Running(
            lambda sync: median(partial(once, sync)),
            lambda: len([once(0) for _ in range(size(100, 1))]),
        )


@contextmanager
def library(name: str, server: Server, database: int) -> Iterator[Running]:
    """One producer and one worker. A job counts when the producer has its result."""

    def jobs(count: int) -> int:
        queue.begin(size(count, 2))
        queue.finish()
        return size(count, 2)

    sys.path.append(str(ROOT / "tests/clients"))
    with launcher.folder() as folder:
        url = f"redis://{server.endpoint}/{database}"
        queue = importlib.import_module("queues").Queue(name, url, folder)
        try:
            jobs(10)
            together = partial(jobs, IN_FLIGHT)
            yield Running(lambda _: timed(together) / IN_FLIGHT, partial(jobs, 2 * IN_FLIGHT))
            queue.check()
        finally:
            queue.stop()
    with closing(Connection(server, database)) as connection:
        connection.call([("FLUSHDB",)])


def add_job() -> list[Words]:
    digest = hashlib.sha1(ADD_JOB.encode()).hexdigest()
    return [("EVALSHA", digest, 3, "ids", "waiting", "events", VALUE)]


@contextmanager
def function(server: Server, database: int) -> Iterator[Running]:
    """The same work as `add_job`, by any function of a library."""

    def call() -> list[Words]:
        return [("FCALL", f"add_job_{random.randrange(100)}", 3, "ids", "waiting", "events", VALUE)]

    with closing(Connection(server, database)) as connection:
        connection.call([("FUNCTION", "LOAD", "REPLACE", JOBS_LIBRARY)])
    with commands(call)(server, database) as running:
        yield running


def toggles() -> list[Words]:
    return [("SETBIT", "bits", 999_999, n % 2) for n in range(200)]


def mset() -> list[Words]:
    return [("MSET", *(word for _ in range(10) for word in (key(), VALUE)))]


def mixed() -> list[Words]:
    return [("GET", key()) if n % 2 else ("SET", key(), VALUE) for n in range(16)]


# Each with its databases. The libraries come last, because they flush theirs.
LOADS: dict[str, tuple[Load, list[int]]] = {
    "get": (commands(lambda: [("GET", key())]), [0]),
    "set": (commands(lambda: [("SET", key(), VALUE)]), [0]),
    "lone-set": (commands(lambda: [("SET", key(), VALUE)], clients=1), [0]),
    "set-4k": (commands(lambda: [("SET", key("long"), 64 * VALUE)]), [0]),
    "set-p16": (commands(lambda: [("SET", key(), VALUE) for _ in range(16)], each=16), [0]),
    "mixed-p16": (commands(mixed, each=16), [0]),
    # Thousands of edits of one key are in flight, and none may look at the others.
    "setbit-p200": (commands(toggles, 15, 200), [0]),
    "mset10": (commands(mset), [0]),
    "multi": (
        commands(lambda: [("MULTI",), ("INCR", key("count")), ("SET", key(), VALUE), ("EXEC",)]),
        [0],
    ),
    "script": (commands(add_job), [0, 100]),
    "lone-script": (commands(add_job, clients=1), [0, 100]),
    "function": (function, [0, 100]),
    "push-pop": (commands(lambda: [("LPUSH", "queue:a", VALUE), ("RPOP", "queue:a")]), [0]),
    "wake": (wake, [0, 100]),
    "bullmq": (partial(library, "BullMQ"), [0, 100]),
    "sidekiq": (partial(library, "Sidekiq"), [0, 100]),
    "celery": (partial(library, "Celery"), [0, 100]),
}
