"""Finds etcd, NATS JetStream and ZooKeeper, and starts three members of each.

`find_SYSTEM` takes the load client `compare`. It returns the system's name and version, and a
function that adds the members to an empty cluster and returns the endpoint of their leader.
"""

import os
import re
import shutil
import socket
from collections.abc import Callable
from functools import partial
from pathlib import Path

from .launcher import HOST, Cluster, free_port
from .options import Missing, Option, Run, fail
from .programs import RUN_SECONDS, TARGET, attempt, need, output, running, within

Start = Callable[[Cluster], str]

KEYS = 100 if Run.is_quick else 10_000
VALUE_BYTES = 4096
# Not trixie: its 2.10 syncs the stream once per message, and is several times slower than 2.15.
NATS_SUITE = Option("nats-suite", "forky", "the release of Debian that NATS is fetched from")
CLASSPATH = Option("zookeeper-classpath", "", "the jars of ZooKeeper 3.6 or later")
JVM_WARMUP = Option("jvm-warmup", 30, "seconds of full load on a new ZooKeeper", quick=1, least=0)
# `sync_interval: always` came with 2.10.0, but at first it left the Raft log out (nats-server's
# pull request 6041).
NATS_VERSION_MIN = "2.10.23"


def fetch(name: str, suite: str, packages: str) -> Path:
    """Unpacks Debian's packages without installing them, and returns their folder.

    Without a `suite`, this machine's sources are used. The package lists are private, so apt's
    stay as they are and root is not needed.
    """
    done = TARGET / "compare/packages" / name
    if done.is_dir():
        return done
    if Run.is_quick or not shutil.which("apt-get"):
        raise Missing(f"{name} is not installed")
    print(f"fetching {packages}")
    work = done.with_name(f"{name}.partial")
    shutil.rmtree(work, ignore_errors=True)
    (work / "lists/partial").mkdir(parents=True)
    apt = ["apt-get", "-qq", "-o", f"Dir::State::Lists={work}/lists", "-o", f"Dir::Cache={work}"]

    def update() -> None:
        # A source that fails may be one that is not needed: the download decides.
        with running([*apt, "update"]) as process:
            process.wait(RUN_SECONDS)

    update()
    if suite:
        mirrors = output([*apt, "indextargets", "--format", "$(REPO_URI)", "Label: Debian"]).split()
        if not mirrors:
            raise Missing(f"{name} is not installed, and apt reaches no mirror of Debian")
        keyring = "/usr/share/keyrings/debian-archive-keyring.gpg"
        (work / "sources.list").write_text(f"deb [signed-by={keyring}] {mirrors[0]} {suite} main\n")
        apt += ["-o", f"Dir::Etc::SourceList={work}/sources.list", "-o", "Dir::Etc::SourceParts=-"]
        update()
    output([*apt, "download", *packages.split()], cwd=work)
    for package in work.glob("*.deb"):
        output(["dpkg", "-x", package, work / "files"])
    (work / "files").rename(done)
    shutil.rmtree(work)
    return done


def fetch_programs(name: str, suite: str, packages: str) -> None:
    root = fetch(name, suite, packages)
    os.environ["PATH"] = f"{root}/usr/sbin:{root}/usr/bin:{os.environ['PATH']}"


def version(text: str) -> str:
    found = re.search(r"\d+\.\d+\.\d+", text)
    return found[0] if found else fail(f"there is no version in {text!r}")


def ports() -> list[int]:
    return [free_port() for _ in range(3)]


def find_etcd(_compare: str) -> tuple[str, Start]:
    """It syncs by default."""
    if not (shutil.which("etcd") and shutil.which("etcdctl")):
        fetch_programs("etcd", "", "etcd-server etcd-client")

    def start(cluster: Cluster) -> str:
        peers = [f"http://{HOST}:{port}" for port in ports()]
        members = ",".join(f"m{n}={peer}" for n, peer in enumerate(peers))
        for n, port in enumerate(ports()):
            line = (
                f"etcd --name m{n} --initial-cluster {members} --log-level error"
                f" --listen-client-urls http://{HOST}:{port} --listen-peer-urls {peers[n]}"
                f" --advertise-client-urls http://{HOST}:{port} --quota-backend-bytes {16 << 30}"
                f" --initial-advertise-peer-urls {peers[n]}"
            )
            cluster.add([*line.split(), "--data-dir", cluster.folder / str(n)], port)
        ask = [
            "etcdctl",
            "--endpoints",
            ",".join(it.endpoint for it in cluster.servers),
            "endpoint",
        ]
        cluster.until("etcd", lambda: attempt([*ask, "health"]) is not None)
        # The first column is the endpoint, and only that of the leader has a `true`.
        rows = [row.split(", ") for row in output([*ask, "status"]).splitlines()]
        return next((row[0] for row in rows if "true" in row), "") or fail("etcd has no leader")

    os.environ["ETCDCTL_API"] = "3"
    return f"etcd {version(output(['etcd', '--version']))}", start


def find_nats(compare: str) -> tuple[str, Start]:
    """One key-value bucket on files, replicated to all servers."""
    if not shutil.which("nats-server"):
        fetch_programs(f"nats-{NATS_SUITE.value}", NATS_SUITE.value, "nats-server")
    found = version(output(["nats-server", "--version"]))
    if [*map(int, found.split("."))] < [*map(int, NATS_VERSION_MIN.split("."))]:
        raise Missing(
            f"nats-server {found} acknowledges writes before they are synced: put"
            f" {NATS_VERSION_MIN} or later on the path, or none, so that one is fetched"
        )

    def start(cluster: Cluster) -> str:
        # A new cluster of 2.10 can get stuck at "no suitable peers for placement".
        for _ in range(2):
            peers = ports()
            routes = ",".join(f'"nats://{HOST}:{peer}"' for peer in peers)
            for port, peer in zip(ports(), peers, strict=True):
                file = cluster.folder / f"{port}.conf"
                file.write_text(
                    f'server_name: "port-{port}"\nlisten: "{HOST}:{port}"\n'
                    f'jetstream {{ store_dir: "{cluster.folder}/{port}", sync_interval: always }}\n'
                    f'cluster {{ name: compare, listen: "{HOST}:{peer}", routes: [{routes}] }}\n'
                )
                cluster.add(["nats-server", "--config", file], port)
            ask = [compare, "nats-bucket", cluster.servers[-1].endpoint]
            if leader := within(45, partial(attempt, ask)):
                return f"{HOST}:{leader.strip().removeprefix('port-')}"
            for server in cluster.servers:
                server.kill()
        fail(f"two new clusters of NATS have made no bucket:\n{cluster.logs()}")

    return f"NATS {found}", start


def zookeeper_leader(cluster: Cluster) -> str | None:
    """Returns it once all servers serve."""
    modes = {}
    for server in cluster.servers:
        with socket.create_connection((HOST, server.port), 5) as link, link.makefile() as reply:
            link.sendall(b"srvr")
            if not (mode := re.search("Mode: (leader|follower)", reply.read())):
                return None
            modes[mode[1]] = server.endpoint
    return modes.get("leader")


def find_zookeeper(compare: str) -> tuple[str, Start]:
    """A node for every key, and JVMs that are warmed up."""
    java, classpath = need("java", "install default-jre-headless for ZooKeeper"), CLASSPATH.value
    if not classpath:
        libraries = ["zookeeper", "commons-io", "dropwizard-metrics", "slf4j", "snappy", "netty"]
        jars = fetch("zookeeper", "", " ".join(f"lib{it}-java" for it in libraries))
        names = (
            "zookeeper zookeeper-jute commons-io metrics-core slf4j-api slf4j-simple snappy-java"
        )
        found = (jars.glob(f"usr/share/java/{it}.jar") for it in [*names.split(), "netty-*"])
        classpath = ":".join(str(jar) for each in found for jar in each)
    said = attempt([java, "-cp", classpath, "org.apache.zookeeper.version.VersionInfoMain"])
    if said is None:
        raise Missing(
            "java finds no ZooKeeper: set ZOOKEEPER_CLASSPATH to the jars of 3.6 or later"
        )
    # Not by zkServer.sh, which opens a port for JMX. The heap is fixed and touched beforehand, so
    # that its growth is not measured.
    heap = "128m" if Run.is_quick else "1g"
    flags = (
        f"-Xms{heap} -Xmx{heap} -XX:+AlwaysPreTouch -XX:-UsePerfData"
        " -Djava.net.preferIPv4Stack=true -Dzookeeper.jmx.log4j.disable=true"
        " -Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
        " org.apache.zookeeper.server.quorum.QuorumPeerMain"
    )

    def start(cluster: Cluster) -> str:
        shared = (
            f"clientPortAddress={HOST} tickTime=2000 initLimit=10 syncLimit=5 forceSync=yes"
            " maxClientCnxns=0 admin.enableServer=false 4lw.commands.whitelist=srvr"
        ).split() + [f"server.{n}={HOST}:{free_port()}:{free_port()}" for n in (1, 2, 3)]
        for n, port in enumerate(ports(), 1):
            data = cluster.folder / str(n)
            data.mkdir()
            (data / "myid").write_text(f"{n}\n")
            (data / "cfg").write_text("\n".join([f"dataDir={data}", f"clientPort={port}", *shared]))
            cluster.add([java, "-cp", classpath, *flags.split(), data / "cfg"], port)
        leader = cluster.until("ZooKeeper", lambda: zookeeper_leader(cluster))
        output([compare, "zookeeper-keys", leader, KEYS])
        # At full speed whatever load follows: a light one would take minutes to compile the code.
        if JVM_WARMUP.value:
            numbers = [16, 16, JVM_WARMUP.value, 0, VALUE_BYTES, KEYS, 0]
            output([compare, "zookeeper", leader, *numbers, cluster.folder / "warmup.json"])
        return leader

    return f"ZooKeeper {version(said)}", start


FINDERS = {"etcd": find_etcd, "nats": find_nats, "zookeeper": find_zookeeper}
