"""Finds programs that reconnect, by the client ids on the servers.

A pool may grow or shrink, and RQ forks a process with connections of its own for each job. So a
reconnect is a connection that ends at about the time when the same process opens another.
"""

import contextlib
import os
import re
import subprocess
import time

from machines import HOSTS

# The most seconds between the two halves of a reconnect.
WINDOW = 3


def connections(observers, groups):
    """The process group, process, host and client id of each connection from these `groups`."""
    ids = {
        (it["addr"], host): it["id"]
        for host, observer in observers.items()
        for it in observer.client_list()
    }
    found = set()
    for line in subprocess.check_output(["ss", "-Htnp", "dport = :6379"], text=True).splitlines():
        # Java shows IPv4 addresses in the form of IPv6.
        address, server = re.sub(r"\[::ffff:|\]", "", line).split()[3:5]
        host = server.partition(":")[0]
        # A forked process also has the sockets of its parent.
        for pid in map(int, re.findall(r"pid=(\d+)", line)):
            with contextlib.suppress(ProcessLookupError):
                if (group := os.getpgid(pid)) in groups and (address, host) in ids:
                    found.add((group, pid, host, ids[address, host]))
    return found


def watch(servers, applications, seconds):
    """Returns the names of the programs that have reconnected, and the hosts that any has used."""
    names = {it.child.pid: it.name for app in applications for it in app.processes}
    observers = {host: servers.client(host) for host in HOSTS}
    first = last = connections(observers, names)
    opened, closed, reconnected, hosts = {}, {}, set(), set()
    end = time.monotonic() + seconds
    while (now := time.monotonic()) < end:
        time.sleep(0.5)
        current = connections(observers, names)
        opened |= {it[:2]: now for it in current - last}
        closed |= {it[:2]: now for it in last - current}
        lasting = {it[:2] for it in first} & {it[:2] for it in current}
        for process in lasting & opened.keys() & closed.keys():
            if abs(opened[process] - closed[process]) <= WINDOW:
                reconnected.add(process[0])
        hosts |= {host for _, _, host, _ in current}
        last = current
    # This finds a slow reconnect, and a worker that its supervisor has restarted.
    reconnected |= names.keys() - {group for group, *_ in first & last}
    return sorted(names[group] for group in reconnected), sorted(hosts)
