"""The three machines of the manual, as network namespaces, with Coracle or with Redis.

A program first calls `enter_private_network`. Its clients then have the address 10.0.0.9, and reach
nothing but these machines.
"""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import redis
from cases import true, wait_until
from queues import PATIENCE, Process

ROOT = Path(__file__).resolve().parents[2]
HOSTS = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
PASSWORD = "PASSWORD"
UNUSED_MAC = "02:00:00:00:00:99"


def enter_private_network():
    """Starts this program again in a new namespace. Returns why not, if Linux refuses."""
    if os.environ.get("PRIVATE_NETWORK_OF") == str(os.getpid()):
        ip("link set lo up", "link add lan up type bridge", "addr add 10.0.0.9/24 dev lan")
        # Otherwise the bridge takes the address of a port, and changes it when that one goes.
        ip("link set lan address 02:00:00:00:00:09")
        return None
    unshare = ["unshare", "--net", *(["--map-root-user"] if os.getuid() else [])]
    probe = subprocess.run([*unshare, "ip", "link", "add", "type", "veth"], capture_output=True)
    if probe.returncode:
        return f"no network namespaces: {probe.stderr.decode().strip()}"
    os.environ["PRIVATE_NETWORK_OF"] = str(os.getpid())
    os.execvp(unshare[0], [*unshare, sys.executable, *sys.argv])


def ip(*lines, inside=()):
    subprocess.run([*inside, "ip", "-batch", "-"], input="\n".join(lines), text=True, check=True)


def example(page, heading, language=r"\w+"):
    """The first code block under a heading of the manual."""
    text = (ROOT / "docs" / page).read_text().partition(f"# {heading}\n")[2]
    return re.search(f"```{language}\n(.*?)```", text, re.DOTALL)[1]


class Machine:
    """It runs `commands`. Each fault is a context manager, and is repaired at its end."""

    def __init__(self, host, folder, commands):
        self.host, self.folder, self.commands = host, folder, commands
        self.link, self.log = f"port{host[-1]}", folder / f"{host}.log"
        holder = ["unshare", "--net", "sh", "-c", "echo; exec sleep infinity"]
        self.namespace = Process(host, holder, self.log, stdout=subprocess.PIPE)
        self.namespace.child.stdout.readline()
        pid = self.namespace.child.pid
        self.inside = ["nsenter", f"--net=/proc/{pid}/ns/net"]
        ip(f"link add {self.link} up master lan type veth peer name eth0 netns {pid}")
        ip("link set lo up", f"addr add {host}/24 dev eth0", "link set eth0 up", inside=self.inside)
        self.start()

    def start(self):
        self.processes = [
            Process(self.host, self.inside + it, self.log, cwd=self.folder) for it in self.commands
        ]

    def send(self, number):
        for process in self.processes:
            process.check_running()
            process.child.send_signal(number)

    def remove(self):
        ip(f"link del {self.link}", "neigh flush dev lan")
        for process in [*self.processes, self.namespace]:
            process.kill()

    @contextlib.contextmanager
    def stopped(self, number=signal.SIGTERM):
        self.send(number)
        for process in self.processes:
            process.child.wait(PATIENCE)
            process.kill()
        yield
        self.start()

    def killed(self):
        return self.stopped(signal.SIGKILL)

    @contextlib.contextmanager
    def paused(self):
        self.send(signal.SIGSTOP)
        yield
        self.send(signal.SIGCONT)

    @contextlib.contextmanager
    def cut_off(self, hosts=HOSTS):
        """Its packets to these other machines vanish. Clients still reach it."""
        others = [f"{it} dev eth0" for it in hosts if it != self.host]
        ip(*(f"neigh replace {it} lladdr {UNUSED_MAC}" for it in others), inside=self.inside)
        yield
        ip(*(f"neigh del {it}" for it in others), inside=self.inside)

    @contextlib.contextmanager
    def cut_off_from_one(self):
        """Only the link to the next machine fails, in both directions."""
        with self.cut_off([self.next.host]), self.next.cut_off([self.host]):
            yield


class Servers:
    def __init__(self, folder):
        self.folder = folder
        self.sentinels = [(it, 26379) for it in HOSTS]
        self.machines = [Machine(host, folder, self.prepare(host)) for host in HOSTS]
        for at, machine in enumerate(self.machines):
            machine.next = self.machines[(at + 1) % len(HOSTS)]

    def client(self, host, db=0, **options):
        return redis.Redis(host, password=PASSWORD, db=db, retry=None, **options)

    def master(self, **options):
        """A client of the server that the Sentinels name. Each call asks another one first."""
        self.sentinels.append(self.sentinels.pop(0))
        quick = {"socket_timeout": 0.5, "socket_connect_timeout": 0.5, "retry": None}
        sentinels = redis.Sentinel(self.sentinels, sentinel_kwargs=quick)
        return self.client(sentinels.discover_master("mymaster")[0], **options)

    def remove(self):
        for machine in self.machines:
            machine.remove()


class Coracle(Servers):
    """Founded as in the README. `settings` is TOML."""

    def __init__(self, folder, settings, tls=False, client_certificates="off"):
        self.binary = os.path.abspath(os.environ["CORACLE_BINARY"])
        self.folder, self.settings, self.tls = folder, settings, tls
        (folder / "password").touch(0o600)
        (folder / "password").write_text(PASSWORD)
        if tls:
            self.run("cert ca --dir .")
            self.run(f"cert node {' '.join(HOSTS)} 127.0.0.1 --name node --dir .")
            self.run("cert client app --dir .")
            self.settings += '\n[tls]\ncert_file = "node.crt"\nkey_file = "node.key"\n'
            self.settings += 'ca_file = "ca.crt"\nclients = "required"\n'
            self.settings += f'client_certificates = "{client_certificates}"\n'
        super().__init__(folder)
        self.ctl("init")
        self.settle()

    def prepare(self, host):
        cpus = sorted(os.sched_getaffinity(0))
        (self.folder / f"{host}.toml").write_text(
            f'data_dir = "{host}"\nbind = ["{host}"]\njoin = {HOSTS}\n'
            f'cores = [{cpus[HOSTS.index(host) % len(cpus)]}]\nrequirepass_file = "password"\n'
            f'wal.segment_size = "16MiB"\n{self.settings}'
        )
        return [[self.binary, "node", "--config", f"{host}.toml"]]

    def client(self, host, **options):
        if self.tls:
            files = {"ssl_ca_certs": "ca.crt", "ssl_certfile": "app.crt", "ssl_keyfile": "app.key"}
            options |= {"ssl": True} | {key: self.folder / name for key, name in files.items()}
        return super().client(host, **options)

    def run(self, line):
        command = [self.binary, *line.split()]
        result = subprocess.run(command, capture_output=True, text=True, cwd=self.folder)
        true(result.returncode == 0, f"{line}: {result.stdout[-300:]} {result.stderr}")
        return result.stdout

    def ctl(self, line):
        access = "--requirepass-file password"
        access += " --cacert ca.crt --cert app.crt --key app.key" * self.tls
        return self.run(f"ctl {line} {access} --endpoints {','.join(f'{it}:6379' for it in HOSTS)}")

    def leads_a_shard(self, machine):
        """A single shard counts for all, because its leader stays with the clients."""
        info = self.client(machine.host).info()
        return info["coracle_groups"] == 1 or info["coracle_groups_led"] > 0

    def settle(self):
        """`--wait` alone does not wait for the links of a node that was cut off."""

        def is_healthy():
            status = json.loads(self.ctl(f"status --wait --timeout {PATIENCE} -o json"))
            states = {node["health"] for node in status["nodes"].values()}
            return not status["unhealthy"] and states <= {"ok", "slow", "slow_disk"}

        wait_until("all nodes are healthy", is_healthy, 2 * PATIENCE, every=0.3)


class RedisWithSentinels(Servers):
    """Each machine has a server that syncs every write, and a Sentinel."""

    def __init__(self, folder, program):
        self.program = program
        super().__init__(folder)
        self.settle()

    def prepare(self, host):
        (self.folder / host).mkdir()
        server, sentinel = self.folder / host / "redis.conf", self.folder / host / "sentinel.conf"
        server.write_text(
            f'dir "{server.parent}"\nrequirepass {PASSWORD}\nmasterauth {PASSWORD}\n'
            'appendonly yes\nappendfsync always\nsave ""\nrepl-diskless-sync-delay 0\n'
            + (f"replicaof {HOSTS[0]} 6379\n" if host != HOSTS[0] else "")
        )
        sentinel.write_text(
            f"sentinel monitor mymaster {HOSTS[0]} 6379 2\nsentinel auth-pass mymaster {PASSWORD}\n"
            "sentinel down-after-milliseconds mymaster 2000\n"
            "sentinel failover-timeout mymaster 5000\n"
        )
        return [[self.program, server], [self.program, sentinel, "--sentinel"]]

    def settle(self):
        def is_whole():
            with contextlib.suppress(redis.RedisError):
                links = [self.client(it).info().get("master_link_status") for it in HOSTS]
                views = [redis.Redis(it, 26379, retry=None).info()["master0"] for it in HOSTS]
                counts = {(it["status"], it["slaves"], it["sentinels"]) for it in views}
                return links.count("up") == 2 and counts == {("ok", 2, 3)}

        wait_until("Redis has two replicas", is_whole, 2 * PATIENCE)
        # After a pause, a Sentinel starts no failover for 30 s.
        sentinels = [redis.Redis(it, 26379) for it in HOSTS]
        for it in sentinels:
            wait_until("no tilt", lambda it=it: not it.info()["sentinel_tilt"], PATIENCE)
