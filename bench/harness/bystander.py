"""A light client in a process of its own, which shows how much a large command disturbs others."""

import itertools
import multiprocessing
import socket
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from multiprocessing.connection import Connection

from .launcher import HOST, Cluster
from .options import fail
from .turns import Sample

PAUSE_SECONDS = 0.02
REPLY_SECONDS = 120


@contextmanager
def watching(cluster: Cluster, key_lists: Sequence[Sequence[str]]) -> Iterator[Sample]:
    """Increments the keys of each list in turn, on one connection per list and server.

    When the block has ended, the sample has the longest `wait_ms` and the number of `errors`.
    """
    context = multiprocessing.get_context("fork")
    ours, theirs = context.Pipe()
    ports = [it.port for it in cluster.servers]
    process = context.Process(target=watch, args=(theirs, ports, key_lists))
    process.start()
    theirs.close()
    sample: Sample = {}
    try:
        ours.recv()
        yield sample
        ours.send("stop")
        sample.update(ours.recv())
    except (EOFError, BrokenPipeError):
        fail(f"the bystander has lost a connection:\n{cluster.logs()}")
    finally:
        process.kill()
        process.join()
        ours.close()


def watch(parent: Connection, ports: list[int], key_lists: Sequence[Sequence[str]]) -> None:
    stop = threading.Event()
    with ThreadPoolExecutor(len(ports) * len(key_lists)) as pool:
        try:
            clients = [
                pool.submit(increment, socket.create_connection((HOST, port)), keys, stop)
                for port, keys in itertools.product(ports, key_lists)
            ]
            parent.send("ready")
            parent.recv()
        finally:
            stop.set()
        waits, errors = zip(*(it.result() for it in clients), strict=True)
    parent.send({"wait_ms": 1000 * max(waits), "errors": sum(errors)})


def increment(link: socket.socket, keys: Sequence[str], stop: threading.Event) -> tuple[float, int]:
    """Returns the longest wait in seconds, and the number of errors."""
    longest, errors = 0.0, 0
    link.settimeout(REPLY_SECONDS)
    with link, link.makefile("rb") as replies:
        for key in itertools.cycle(keys):
            began = time.monotonic()
            link.sendall(f"INCR {key}\r\n".encode())
            errors += not replies.readline().startswith(b":")
            longest = max(longest, time.monotonic() - began)
            if stop.wait(PAUSE_SECONDS):
                break
    return longest, errors
