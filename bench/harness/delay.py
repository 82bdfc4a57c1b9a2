"""A TCP relay on loopback that makes each round trip longer, and limits no bandwidth."""

import queue
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

CHUNK_BYTES = 1 << 20
# So much is under way in one direction at most.
CHUNKS_MAX = 1024


@contextmanager
def delayed(port: int, seconds: float) -> Iterator[int]:
    """Yields the port of a relay to `port`, which holds each request back for so long."""
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def accept() -> None:
            while True:
                client = listener.accept()[0]
                server = socket.create_connection(("127.0.0.1", port))
                carry(client, server, seconds)
                carry(server, client, 0)

        start(accept)
        yield listener.getsockname()[1]
        listener.shutdown(socket.SHUT_RDWR)


def carry(source: socket.socket, sink: socket.socket, seconds: float) -> None:
    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    chunks: queue.Queue[tuple[float, bytes]] = queue.Queue(CHUNKS_MAX)

    def receive() -> None:
        try:
            while chunk := source.recv(CHUNK_BYTES):
                chunks.put((time.monotonic() + seconds, chunk))
        finally:
            chunks.put((0, b""))

    def send() -> None:
        while (due_chunk := chunks.get())[1]:
            if (left := due_chunk[0] - time.monotonic()) > 0:
                time.sleep(left)
            sink.sendall(due_chunk[1])
        sink.shutdown(socket.SHUT_WR)

    start(receive)
    start(send)


def start(work: Callable[[], None]) -> None:
    """The thread ends when its socket is closed."""

    def run() -> None:
        with suppress(OSError):
            work()

    threading.Thread(target=run, daemon=True).start()
