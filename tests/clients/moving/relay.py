"""A TCP relay that stops a connection at a chosen byte, so that faults hit the same spot each time.

A *spot* is a function. It gets all bytes that have passed since the trap was set, and returns how
many of them may pass, or None to see more.
"""

import contextlib
import socket
import threading

from harness.launcher import HOST

EXEC = b"*1\r\n$4\r\nEXEC\r\n"
LAST_REPLY = b"the-relay-has-delivered"


def after_bytes(count):
    return lambda seen: count if len(seen) > count else None


def after_words(*words):
    """They must come in this order, with anything between them."""

    def spot(seen):
        end = 0
        for word in words:
            if (at := seen.find(word, end)) < 0:
                return None
            end = at + len(word)
        return end

    return spot


def before_commit(word):
    """Before the last byte of the first transaction that has this word."""
    return after_words(word, EXEC[:-1])


class Trap:
    def __init__(self, spot):
        self.spot, self.seen = spot, bytearray()
        # The link that it has stopped.
        self.link = None


def in_background(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def shut(connection):
    """Unlike `close`, this wakes the threads that use the socket."""
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)


class Link:
    """The two halves of a connection."""

    def __init__(self, client, server):
        self.client, self.server = client, server
        self.is_free = threading.Event()
        self.is_muted, self.unheard, self.is_cut = False, bytearray(), False

    def resume(self):
        self.is_free.set()

    def mute(self):
        """From now on the client gets no reply, and the server does not learn of its end."""
        self.is_muted = True

    def hang_up(self):
        shut(self.client)

    def commit(self):
        """Completes the transaction that `before_commit` has stopped on a muted link."""
        with contextlib.suppress(OSError):
            self.server.sendall(EXEC[-1:] + b"PING %b\r\n" % LAST_REPLY)

    def is_answered(self):
        return self.is_cut or LAST_REPLY in self.unheard

    def cut(self):
        self.is_cut = True
        shut(self.client)
        shut(self.server)
        self.resume()


class Relay:
    """It has a port for each of `targets`. Traps see either the requests or the replies."""

    def __init__(self, targets, traps_replies=False):
        self.traps_replies, self.is_down = traps_replies, False
        self.lock, self.links, self.trap = threading.Lock(), set(), None
        self.listeners = [socket.create_server((HOST, 0)) for _ in targets]
        self.endpoints = ",".join(f"{HOST}:{it.getsockname()[1]}" for it in self.listeners)
        for listener, target in zip(self.listeners, targets, strict=True):
            in_background(self.accept, listener, target)

    def set_trap(self, spot):
        self.trap = trap = Trap(spot)
        return trap

    def remove_trap(self):
        with self.lock:
            self.trap = None

    def cut(self):
        with self.lock:
            for link in self.links:
                link.cut()

    @contextlib.contextmanager
    def down(self):
        self.is_down = True
        self.cut()
        yield
        self.is_down = False

    def close(self):
        for listener in self.listeners:
            shut(listener)
        self.cut()

    def accept(self, listener, target):
        with listener, contextlib.suppress(OSError):
            while True:
                in_background(self.serve, listener.accept()[0], target)

    def serve(self, client, target):
        with client, contextlib.suppress(OSError), socket.socket() as server:
            server.connect((HOST, target))
            for it in (client, server):
                it.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            link = Link(client, server)
            with self.lock:
                if self.is_down:
                    return
                self.links.add(link)
            replies = threading.Thread(target=self.pump, args=(link, True), daemon=True)
            replies.start()
            self.pump(link, False)
            replies.join()
            with self.lock:
                self.links.remove(link)

    def pump(self, link, has_replies):
        source, sink = (link.server, link.client) if has_replies else (link.client, link.server)

        def send(data):
            try:
                if has_replies and link.is_muted:
                    link.unheard += data
                else:
                    sink.sendall(data)
            except OSError:
                # It may have been muted and hung up meanwhile.
                if not (has_replies and link.is_muted):
                    raise

        with contextlib.suppress(OSError):
            while chunk := source.recv(1 << 16):
                if has_replies == self.traps_replies and (sprung := self.spring(chunk)):
                    trap, at = sprung
                    send(chunk[:at])
                    chunk = chunk[at:]
                    link.is_free.clear()
                    trap.link = link
                    if not link.is_cut:
                        link.is_free.wait()
                send(chunk)
        link.cut()

    def spring(self, chunk):
        """If the trap's spot is in this chunk, returns the trap and the bytes before the spot."""
        with self.lock:
            if not (trap := self.trap):
                return None
            before = len(trap.seen)
            trap.seen += chunk
            if (at := trap.spot(trap.seen)) is None:
                return None
            self.trap = None
            return trap, at - before
