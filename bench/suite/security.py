"""What TLS and key patterns cost, and what a storm of handshakes does to a cluster.

docs/benchmarks.md has the results.
"""

import signal
import time
from functools import partial
from pathlib import Path

from harness import launcher, options
from harness.launcher import Cluster
from harness.loads import Load
from harness.options import Missing, Option, fail, size, skip
from harness.programs import PIPES, coracle, finish, helper, output, running
from harness.turns import Sample, compare

ROUNDS = options.rounds(7)
SECONDS = Option("seconds", 2, "length of a turn")
LOADS = [(command, value_size) for value_size in [100, 4096] for command in ["set", "get"]]
# Loads run in the folder of their cluster.
TLS = "--cacert certs/ca.crt"
HANDSHAKES_PER_SECOND = size(1000, 20)
STORM_SECONDS = size(20, 1)


def load(command: str, value_size: int) -> Load:
    flags = f"--command {command} --fail-on-error"
    return Load(seconds=SECONDS.value, keys=10_000, value_size=value_size, flags=flags, plain=(0,))


def reload(cluster: Cluster, settings: str) -> None:
    """Replaces the settings of an earlier call, and waits until all links are replaced."""
    for n, node in enumerate(cluster.servers):
        file = cluster.folder / f"{n + 1}.toml"
        _, start, rest = file.read_text().partition("cluster =")
        file.write_text(settings + start + rest)
        node.process.send_signal(signal.SIGHUP)
    time.sleep(size(0.4, 1))


def secure(cluster: Cluster, peers: str) -> None:
    """Clients may use TLS or not, and `peers` says what nodes do."""
    certs = cluster.folder / "certs"
    if not certs.exists():
        for line in ["cert ca", f"cert node {launcher.HOST} --name node"]:
            output([coracle(), *line.split()], cwd=cluster.folder)
    files = {"cert": "node.crt", "key": "node.key", "ca": "ca.crt"}
    lines = (f'tls.{kind}_file = "{certs / name}"\n' for kind, name in files.items())
    reload(cluster, f'tls.peers = "{peers}"\n' + "".join(lines))


def write_secret(file: Path, text: str) -> None:
    file.touch(mode=0o600)
    file.write_text(text)


def tls() -> None:
    def turn(cluster: Cluster, peers: str, load: Load) -> Sample:
        secure(cluster, peers)
        return load.run(cluster)

    for nodes in size([1, 3], [3]):
        with launcher.coracle(nodes) as cluster:
            launcher.settle()
            for command, value_size in size(LOADS, LOADS[:1]):
                plain = load(command, value_size)
                turn(cluster, "accept", plain.but("--preload"))
                sides = {
                    "plain text": partial(turn, cluster, "accept", plain),
                    "TLS": partial(turn, cluster, "dial", plain.but(TLS)),
                }
                compare(f"{nodes} nodes, {command} of {value_size} bytes", sides, ROUNDS.value)


def patterns() -> None:
    """The keys of the load match only the last of ten."""
    with launcher.coracle(1) as cluster:
        write_secret(cluster.folder / "secret", "the secret of the nodes")
        write_secret(cluster.folder / "password", "password")
        reload(cluster, f'peer_secret_file = "{cluster.folder}/secret"\n')
        launcher.settle()
        others = " ".join(f"~key{n}:*" for n in range(9))
        line = f"ACL SETUSER ten on >password +@role-application {others} ~key:*"
        if (reply := cluster.first.call(line)) != "OK":
            fail(f"the cluster takes no user: {reply}")
        for command in ["set", "get"]:
            default = load(command, 100)
            default.but("--preload").run(cluster)
            ten = default.but("--user ten --requirepass-file password")
            sides = {"the default user": default.on(cluster), "ten patterns": ten.on(cluster)}
            compare(f"{command} of 100 bytes", sides, ROUNDS.value)


def storm() -> None:
    try:
        program = helper("handshakes")
    except Missing as missing:
        return skip(str(missing))
    with launcher.coracle(3) as cluster:
        for peers in ["accept", "dial"]:
            secure(cluster, peers)
        launcher.settle()

        def leaders() -> int:
            return sum(it.log.read_text().count("new leader") for it in cluster.servers)

        writes = load("set", 100).but(TLS, rate=2000, seconds=STORM_SECONDS)
        calm, before = writes.run(cluster), leaders()
        words = [program, "certs/ca.crt", cluster.first.port, HANDSHAKES_PER_SECOND, STORM_SECONDS]
        with running(words, cwd=cluster.folder, **PIPES) as clients:
            stormy, count = writes.run(cluster), int(finish(clients))
        print(
            f"{count / STORM_SECONDS:.0f} handshakes/s: {leaders() - before} new leaders;"
            f" P99 of writes {stormy['p99_ms']:.1f} ms, before {calm['p99_ms']:.1f} ms"
        )


PARTS = {part.__name__: part for part in [tls, patterns, storm]}


def main(parts: list[str]) -> None:
    for part in parts:
        PARTS[part]()
