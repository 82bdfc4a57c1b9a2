"""A connection on which sending and receiving are separate steps."""

import socket
from collections.abc import Sequence

from .launcher import HOST, Server
from .options import fail
from .scripts import Words


def encode(commands: Sequence[Words]) -> bytes:
    lines = []
    for command in commands:
        lines += [f"*{len(command)}", *(f"${len(str(it))}\r\n{it}" for it in command)]
    return "\r\n".join([*lines, ""]).encode("ascii")


class Connection:
    def __init__(self, server: Server, database: int) -> None:
        self.link = socket.create_connection((HOST, server.port), 120)
        self.link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input, self.unanswered = self.link.makefile("rb"), 0
        self.call([("SELECT", database)])

    def send(self, commands: Sequence[Words]) -> None:
        self.link.sendall(encode(commands))
        self.unanswered += len(commands)

    def receive(self) -> None:
        """Waits for all replies, of which none may be an error."""
        while self.unanswered:
            line = self.input.readline()
            self.unanswered -= 1
            if line[:1] in b"-":
                fail(f"the server has answered {line!r}")
            elif line[:1] == b"*":
                self.unanswered += max(int(line[1:]), 0)
            elif line[:1] == b"$" and int(line[1:]) >= 0:
                self.input.read(int(line[1:]) + 2)

    def call(self, commands: Sequence[Words]) -> None:
        self.send(commands)
        self.receive()

    def close(self) -> None:
        self.input.close()
        self.link.close()
