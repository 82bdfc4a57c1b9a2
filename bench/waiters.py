"""Blocked and subscribed clients, for suite/queues.py. PORTS are plain ports on this machine.

waiters.py wake PORTS...                 median milliseconds of a SET, and from a push to its pop
waiters.py idle VERB COUNT NAMES PORTS...   prints `ready`, and waits until its input ends

VERB is BLPOP or SUBSCRIBE. COUNT clients spread over the ports, and over so many NAMES.
"""

import resource
import select
import socket
import statistics
import sys
import time

SAMPLES = 300
# Seconds in which a client blocks, and the nodes go idle.
PAUSE = 0.005


def connect(port: int) -> socket.socket:
    return socket.create_connection(("127.0.0.1", port), timeout=30)


def expect(client: socket.socket, want: str) -> None:
    got = b""
    while len(got) < len(want) and want.encode().startswith(got):
        got += client.recv(4096) or b"(closed)"
    if got != want.encode():
        sys.exit(f"expected {want!r}, got {got!r}")


def wake(ports: list[int]) -> None:
    """The two clients use different nodes; keys, and so leaders, take turns."""
    clients = [connect(port) for port in ports]
    sets, pops = [], []
    for sample in range(SAMPLES):
        writer, waiter = clients[sample % len(ports)], clients[(sample + 1) % len(ports)]
        key = f"wake:{sample % 50:02}"
        time.sleep(PAUSE)
        began = time.perf_counter()
        writer.sendall(f"SET {key} v\r\n".encode())
        expect(writer, "+OK\r\n")
        sets.append(time.perf_counter() - began)
        writer.sendall(f"DEL {key}\r\n".encode())
        expect(writer, ":1\r\n")
        waiter.sendall(f"BLPOP {key} 0\r\n".encode())
        time.sleep(PAUSE)
        began = time.perf_counter()
        writer.sendall(f"LPUSH {key} v\r\n".encode())
        expect(waiter, f"*2\r\n${len(key)}\r\n{key}\r\n$1\r\nv\r\n")
        pops.append(time.perf_counter() - began)
        expect(writer, ":1\r\n")
    print(1000 * statistics.median(sets), 1000 * statistics.median(pops))


def idle(verb: str, count: int, names: int, ports: list[int]) -> None:
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    clients, events = [], select.poll()
    for number in range(count):
        client, name = connect(ports[number % len(ports)]), f"idle:{number % names}"
        if verb == "BLPOP":
            client.sendall(f"BLPOP {name} 0\r\n".encode())
        else:
            client.sendall(f"SUBSCRIBE {name}\r\n".encode())
            expect(client, f"*3\r\n$9\r\nsubscribe\r\n${len(name)}\r\n{name}\r\n:1\r\n")
        clients.append(client)
        events.register(client, select.POLLIN)
    print("ready", flush=True)
    sys.stdin.read()
    # Clients that were refused or closed would cost nothing.
    if disturbed := events.poll(0):
        sys.exit(f"{len(disturbed)} of {len(clients)} clients were answered or closed")


match sys.argv[1:]:
    case ["wake", *ports]:
        wake([int(port) for port in ports])
    case ["idle", verb, count, names, *ports]:
        idle(verb, int(count), int(names), [int(port) for port in ports])
    case _:
        sys.exit(__doc__)
