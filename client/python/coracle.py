"""Executes each write exactly once. Needs redis-py 8. Use one Client per thread."""

import os
import ssl
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import redis

__version__ = "0.6.0"

PASSING = {"TRYAGAIN", "CLUSTERDOWN", "SESSIONFULL", "UNCERTAIN"}
REFUSALS = {"OOM", "NOPERM"}
# In a transaction, these would let its commands run outside the session.
RESERVED = {"MULTI", "EXEC", "DISCARD", "WATCH", "UNWATCH", "RESET", "QUIT", "KV.ONCE"}
# A retry could lose an element or repeat a message. In a transaction nothing blocks.
BLOCKING = {"BLPOP", "BRPOP", "BLMOVE", "BRPOPLPUSH", "BLMPOP", "BZPOPMIN", "BZPOPMAX", "BZMPOP"}
PUBSUB = ("PUBLISH", "SUBSCRIBE")  # How their names end.
# These have a subcommand or a count of keys before their first key.
WORD_BEFORE_KEY = {
    *("BITOP", "OBJECT", "MEMORY", "XGROUP", "XINFO"),
    *("LMPOP", "SINTERCARD", "ZMPOP", "ZUNION", "ZINTER", "ZDIFF", "ZINTERCARD"),
}


class Unavailable(redis.RedisError):
    """The timeout has passed, and nothing was changed. Calling again is safe."""


class Uncertain(redis.RedisError):
    """The timeout has passed. The write may have been executed, or may still be."""


class SessionLost(redis.RedisError):
    """The write may have been executed, and its session is gone. Read the data to find out."""


def _word(argument: Any) -> str:
    return os.fsdecode(argument).upper() if isinstance(argument, (str, bytes)) else ""


def _stream_options(command: tuple[Any, ...]) -> tuple[int, bool]:
    """The position of the first key of a read of streams, and whether it blocks."""
    at, blocks = 1, False
    while at < len(command) and _word(command[at]) != "STREAMS":
        blocks |= _word(command[at]) == "BLOCK"
        at += 3 if _word(command[at]) == "GROUP" else 1  # A group may be called "streams".
    return at + 1, blocks


def _check_alone(command: tuple[Any, ...]) -> None:
    name = _word(command[0])
    blocks = name in ("XREAD", "XREADGROUP") and _stream_options(command)[1]
    blocks = blocks or (name == "CLIENT" and "REPLY" in map(_word, command[1:2]))
    # After MULTI or MONITOR, later calls would get other lines in place of their replies.
    if blocks or name in BLOCKING or name.endswith(PUBSUB) or name in ("MULTI", "MONITOR"):
        raise redis.DataError(f"{name} cannot be retried safely; send it with `redis.Redis`")


def _first_key(command: tuple[Any, ...]) -> Any:
    name = _word(command[0])
    at = 2 if name in WORD_BEFORE_KEY else 1
    if name in ("XREAD", "XREADGROUP"):
        at = _stream_options(command)[0]
    if at >= len(command):
        raise redis.DataError(f"{name} lacks a key")
    return command[at]


def _connection(node: tuple[str, int] | str, options: dict[str, Any]) -> Any:
    if isinstance(node, str):
        options = {**options, **redis.connection.parse_url(node)}
    else:
        options = {**options, "host": node[0], "port": node[1]}
    kind = options.pop("connection_class", redis.Connection)
    # Whoever names a certificate expects TLS.
    if options.pop("ssl", False) or any(name.startswith("ssl_") for name in options):
        kind = redis.SSLConnection
    return kind(**options)


def _is_about_certificates(error: Exception) -> bool:
    """Whether one side has refused the other's certificate, which a retry would not change."""
    cause = error.__context__
    is_alert = isinstance(cause, ssl.SSLError) and "ALERT" in str(cause)
    return is_alert or isinstance(cause, ssl.SSLCertVerificationError)


class Client:
    def __init__(self, nodes: Sequence[tuple[str, int] | str], timeout: float = 30, **options: Any):
        """Takes the plain ports of the nodes, as (host, port) or URL, and options of
        `redis.Connection`. `rediss://`, `ssl=True` or any option `ssl_...` turns on TLS."""
        options = {"socket_timeout": 2, "socket_connect_timeout": 2, **options}
        self.nodes: list[Any] = [_connection(node, options) for node in nodes]
        self.timeout, self.id, self.number, self.renew_at = timeout, 0, 0, 0.0
        self.pid = os.getpid()
        # Connections that may owe replies. An exception such as KeyboardInterrupt can come between
        # any two steps, even in a handler, so each is listed before its use and until it is done.
        self._unfinished: set[Any] = set()

    def read(self, *command: Any) -> Any:
        _check_alone(command)
        self._check_fork()
        return self._send([command], time.monotonic() + self.timeout)

    def write(self, *command: Any) -> Any:
        _check_alone(command)
        return self._once(_first_key(command), [], command)

    def transaction(self, *commands: tuple[Any, ...]) -> Any:
        for name, *_ in commands:
            if _word(name) in RESERVED or _word(name).endswith(PUBSUB):
                raise redis.DataError(f"{name!r} cannot be part of a transaction; leave it out")
        return self._once(_first_key(commands[0]), [("MULTI",), *commands], ("EXEC",))

    def _check_fork(self) -> None:
        if self.pid != os.getpid():  # The session and the sockets belong to the parent.
            self.pid, self.id = os.getpid(), 0
            for node in self.nodes:
                node.disconnect()
                node.pid = self.pid

    def _once(self, key: Any, before: list[Any], last: tuple[Any, ...]) -> Any:
        self._check_fork()
        deadline = time.monotonic() + self.timeout
        if self.id and time.monotonic() > self.renew_at:
            with suppress(Unavailable):  # Without the controller, the old session goes on.
                self._open(deadline=0)
        while True:
            if not self.id:
                self._open(deadline)
            self.number += 1
            once = ("KV.ONCE", key, self.id, self.number, self.number - 1, *last)
            try:
                return self._send([*before, once], deadline, writes=True)
            except Unavailable:  # Never executed, so a new session may send it.
                if time.monotonic() >= deadline:
                    raise

    def _open(self, deadline: float) -> None:
        self.renew_at = time.monotonic() + 300
        self.id, self.number = self._send([("KV.SESSION",)], deadline), 0

    def _send(self, commands: list[Any], deadline: float, writes: bool = False) -> Any:
        in_doubt, untrusted = False, set()
        while True:
            node, sent = self.nodes[0], False
            request = node.pack_commands(commands)
            if node in self._unfinished:
                node.disconnect()
            self._unfinished.add(node)
            try:
                node.connect()
                sent = writes
                node.send_packed_command(request)
                replies = [node.read_response() for _ in commands]
                self._unfinished.remove(node)
                return replies[-1]
            except redis.RedisError as error:
                node.disconnect()
                self.nodes.append(self.nodes.pop(0))
                code = error.status_code or str(error).partition(" ")[0]
                lost = not isinstance(error, (redis.ResponseError, redis.AuthenticationError))
                in_doubt |= sent and (lost or code == "UNCERTAIN")
                if code in ("SESSIONEXPIRED", "SESSIONUNKNOWN"):
                    self.id = 0
                    raise (SessionLost if in_doubt else Unavailable)(error) from error
                if _is_about_certificates(error):  # One such node only counts as down.
                    untrusted.add(node)
                    lost = in_doubt or len(untrusted) < len(self.nodes)
                # A refusal says nothing about an earlier attempt.
                if not (lost or code in PASSING or (in_doubt and (code in REFUSALS or not sent))):
                    raise
                if time.monotonic() >= deadline:
                    raise (Uncertain if in_doubt else Unavailable)(error) from error
            time.sleep(0.05)
