"""The client in client/python, with lost replies and a killed leader. It kills a node."""

import itertools
import os
import signal
import socket
import socketserver
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import FrameType

import redis

from cases import CORE_PORTS, PLAIN_PORTS, case, equal, raises, run, true

SOURCE = Path(__file__).parents[2] / "client/python"
sys.path.append(str(SOURCE))
from coracle import Client, SessionLost, Unavailable, Uncertain  # noqa: E402

HOST = "127.0.0.1"
LOSE = object()

# What happens to the next requests with each name: LOSE the reply, refuse with a code, or put
# bytes before the reply.
faults = {}


def read_message(stream):
    line = stream.readline()
    if line[:1] == b"$" and int(line[1:]) >= 0:
        return line + stream.read(int(line[1:]) + 2)
    count = int(line[1:]) * (2 if line[:1] == b"%" else 1) if line[:1] in (b"*", b"%") else 0
    return line + b"".join(read_message(stream) for _ in range(count))


class Relay(socketserver.StreamRequestHandler):
    def handle(self):
        with socket.create_connection((HOST, PLAIN_PORTS[0])) as node, node.makefile("rb") as back:
            while request := read_message(self.rfile):
                planned = faults.get(request.split(b"\r\n")[2].decode())
                fault = planned.pop(0) if planned else None
                if isinstance(fault, str):
                    self.wfile.write(f"-{fault} planned\r\n".encode())
                    continue
                node.sendall(request)
                reply = read_message(back)
                if fault is LOSE:
                    return
                self.wfile.write((fault or b"") + reply)


proxy = socketserver.ThreadingTCPServer((HOST, 0), Relay)
proxy.daemon_threads = True
threading.Thread(target=proxy.serve_forever, daemon=True).start()


def proxied():
    """A client that has a session."""
    faults.clear()
    client = Client([proxy.server_address], socket_timeout=30)
    client.write("DEL", "n")
    return client


@case("passes the linter and the type checker")
def _():
    for tool in (
        "ruff check --no-cache --line-length 100 --select E,F,W,B,I,UP,SIM",
        "ruff format --no-cache --line-length 100 --check",
        f"mypy --strict --allow-untyped-calls --cache-dir {os.devnull}",
    ):
        command = [sys.executable, "-m", *tool.split(), SOURCE]
        result = subprocess.run(command, capture_output=True, text=True)
        true(result.returncode == 0, f"{tool}: {result.stdout}{result.stderr}")


@case("lost replies are repeated")
def _():
    client = proxied()
    faults["KV.ONCE"] = [LOSE, "TRYAGAIN", "CLUSTERDOWN", "OOM", "SESSIONFULL", "UNCERTAIN", LOSE]
    faults["KV.ONCE"].append("NOPERM")
    equal(client.write("INCR", "n"), 1)
    equal(faults["KV.ONCE"], [], "faults left")
    faults["KV.ONCE"] = [LOSE]
    equal(client.transaction(("INCR", "n"), ("APPEND", "n", "x")), [2, 2])
    faults["KV.ONCE"] = [LOSE]
    raises(redis.ResponseError, lambda: client.write("INCR", "n"), "not an integer")
    faults.update({"KV.ONCE": [LOSE], "GET": [LOSE]})
    equal(client.write("GETDEL", "n"), b"2x")
    equal(client.read("GET", "n"), None)


def is_interrupted(call: partial[object], lines: int) -> bool:
    """Raises KeyboardInterrupt after so many lines of the client and of redis-py's connection."""
    count = itertools.count()

    def trace(frame: FrameType, event: str, _: object) -> object:
        is_counted = frame.f_code.co_filename.endswith(("coracle.py", "redis/connection.py"))
        if event == "line" and is_counted and next(count) == lines:
            raise KeyboardInterrupt
        return trace

    sys.settrace(trace)
    try:
        call()
    except KeyboardInterrupt:
        return True
    finally:
        sys.settrace(None)
    return False


@case("an interrupt at any line leaves no reply for the next call")
def _():
    client = Client([(HOST, PLAIN_PORTS[0])], db=1)
    client.write("SET", "mine", "right")
    calls = partial(client.transaction, ("INCR", "n")), partial(client.read, "GET", "n")
    for call, connects in zip(calls, (False, True)):
        for lines in itertools.count():
            if connects:
                client.nodes[0].disconnect()
            if not is_interrupted(call, lines):
                break
            equal(client.read("GET", "mine"), b"right", f"after {lines} lines")
        true(lines > 20, "it was interrupted")


@case("the rest of a malformed reply goes to no later call")
def _():
    client = proxied()
    for count, garbage in enumerate((b"?\r\n", b":x\r\n", b"*2\r\n$x\r\n"), 1):
        faults["KV.ONCE"] = [garbage]
        with suppress(ValueError):  # redis-py raises it for a malformed number.
            equal(client.write("INCR", "n"), count)
        equal(client.read("GET", "n"), b"%d" % count)


@case("writes on collections take effect once")
def _():
    client = proxied()
    client.write("DEL", "from", "to", "board", "log")
    read = ("XREADGROUP", "GROUP", "streams", "c", "COUNT", 5, "STREAMS", "log", ">")
    for command, reply in (
        (("RPUSH", "from", "a", "b", "c", "d"), 4),
        (("LPOP", "from"), b"a"),
        (("LMOVE", "from", "to", "LEFT", "LEFT"), b"b"),
        (("LMPOP", 2, "n", "from", "RIGHT"), [b"from", [b"d"]]),
        (("LPOP", "n", 2), None),
        (("ZINCRBY", "board", 1.5, "ada"), 1.5),
        (("XADD", "log", "1-*", "f", "v"), b"1-0"),
        (("XGROUP", "CREATE", "log", "streams", 0), b"OK"),
        (read, {b"log": [[b"1-0", [b"f", b"v"]]]}),
    ):
        faults["KV.ONCE"] = [LOSE]
        equal(client.write(*command), reply, command[0])
    equal(client.transaction(("ZINTERCARD", 1, "board"), ("LLEN", "from")), [1, 1])
    equal(client.read("XLEN", "log"), 1)
    for command, code in (
        (("LPUSH", "log", "a"), "WRONGTYPE"),
        (("XGROUP", "SETID", "log", "none", 0), "NOGROUP"),
    ):
        faults["KV.ONCE"] = [LOSE]
        raises(redis.ResponseError, partial(client.write, *command), code)
    raises(redis.DataError, lambda: client.write(*read[:6]), "lacks a key")


@case("only a write that was always refused gets a new session")
def _():
    client = proxied()
    old = client.id
    faults["KV.ONCE"] = ["TRYAGAIN", "SESSIONEXPIRED"]
    equal(client.write("INCR", "n"), 1)
    true(client.id > old, "a new id")
    faults["KV.ONCE"] = [LOSE, "TRYAGAIN", "SESSIONEXPIRED"]
    raises(SessionLost, lambda: client.write("INCR", "n"))
    equal(client.write("INCR", "n"), 3)


@case("an old session is renewed if the controller answers")
def _():
    client = proxied()
    old = client.id
    faults["KV.SESSION"] = ["CLUSTERDOWN"]
    for count, is_renewed in ((1, False), (2, True)):
        client.renew_at = 0
        equal((client.write("INCR", "n"), client.id > old), (count, is_renewed))


@case("errors say whether the write may have been executed")
def _():
    client = proxied()
    client.timeout = 0.3
    for first, error in (
        ("OOM", redis.OutOfMemoryError),
        ("TRYAGAIN", Unavailable),
        (LOSE, Uncertain),
    ):
        faults["KV.ONCE"] = [first] + ["TRYAGAIN"] * 100
        raises(error, lambda: client.write("INCR", "n"))
    equal(client.read("GET", "n"), b"1")


@case("a forked process gets its own session")
def _():
    client = Client([(HOST, PLAIN_PORTS[0])])
    client.write("SET", "forked", 0)
    if (child := os.fork()) == 0:
        try:
            client.write("INCR", "forked")
        finally:
            os._exit(0)
    os.waitpid(child, 0)
    equal(client.write("INCR", "forked"), 2)


@case("what blocks or publishes is refused")
def _():
    client = proxied()
    for line in ("blpop k 0", "XREAD BLOCK 5 STREAMS k $", "PUBLISH c m", "PSUBSCRIBE c", "MULTI"):
        for call in (client.read, client.write):
            raises(redis.DataError, partial(call, *line.split()), "cannot be retried safely")
    raises(redis.DataError, lambda: client.transaction(("PUBLISH", "c", "m")), "leave it out")


@case("a transaction cannot end early")
def _():
    client = proxied()
    raises(redis.DataError, lambda: client.transaction(("INCR", "n"), (b"exec",)), "leave it out")
    equal(client.read("GET", "n"), None)


@case("four clients count exactly while the leader is killed")
def _():
    cluster = redis.RedisCluster(HOST, CORE_PORTS[0])
    leader = cluster.get_node_from_key("sum").port
    pid = redis.Redis(HOST, leader).info()["process_id"]
    nodes = [(HOST, port) for port in PLAIN_PORTS]

    def count(first):
        client = Client(nodes[first:] + nodes[:first])
        for _ in range(100):
            got = client.write("INCR", "sum")
            if got == 100:
                os.kill(pid, signal.SIGKILL)
            yield got

    with ThreadPoolExecutor(4) as pool:
        sums = [got for some in pool.map(list, map(count, range(4))) for got in some]
    equal(sorted(sums), list(range(1, 401)))
    equal(Client(nodes).read("GET", "sum"), b"400")


run("python-client")
