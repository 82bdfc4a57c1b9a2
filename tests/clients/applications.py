"""Workers and producers that are set up by the examples of docs/job-queues.md.

The programs are in jobs/failover/, and load the example from a file `settings`. For each number of
its input, a producer sends a job and prints `stored` or `failed`. A job takes 20 ms, and appends
its number and the time to the file `ledger`. Only RQ's worker is restarted when it exits.
"""

import contextlib
import itertools
import re
import shutil
import subprocess
import threading
import time

from cases import equal, wait_until
from machines import HOSTS, example
from queues import JOBS, PATIENCE, PYTHON, Process

# The suffix of a library's files, and the command of its worker.
LIBRARIES = {
    "Celery": ("py", "celery --app with_celery worker --concurrency 4"),
    "Sidekiq": ("rb", "sidekiq --require ./with_sidekiq.rb --concurrency 5"),
    "BullMQ": ("js", "node with_bullmq.js"),
    "RQ": ("py", example("job-queues.md", "RQ", "console").replace("$ rq", "rq.cli")),
    "node-redis": ("js", "node with_node_redis.js"),
    "Dramatiq": ("py", "dramatiq with_dramatiq --processes 1"),
}
# The settings of clients that are no job queues, and so have no example on that page.
SETTINGS = {
    "node-redis": """
const connection = {
  name: 'mymaster',
  sentinelRootNodes: ['10.0.0.1', '10.0.0.2', '10.0.0.3'].map((host) => ({ host, port: 26379 })),
  // It listens to only one Sentinel, which may hang.
  sentinelClientOptions: { pingInterval: 1000, socket: { socketTimeout: 3000 } },
  nodeClientOptions: { password: 'PASSWORD' },
};
"""
}
SUPERVISOR = ["sh", "-c", 'while :; do "$@"; done', "supervisor"]
INTERPRETERS = {"py": PYTHON, "rb": "ruby", "js": "node"}


class Application:
    def __init__(self, library, folder, more_settings="", sentinel=None):
        """`sentinel` is one host that replaces the three of the example."""
        self.library, self.folder = library, folder / library
        self.suffix, self.worker_line = LIBRARIES[library]
        shutil.copytree(JOBS / "failover", self.folder)
        (self.folder / "ca.crt").symlink_to(folder / "ca.crt")
        (self.folder / "ledger").touch()
        settings = (SETTINGS.get(library) or example("job-queues.md", library)) + more_settings
        if sentinel:
            settings, count = re.subn(f"{HOSTS[0]}.*{HOSTS[-1]}", sentinel, settings)
            equal(count, 1, f"lists of hosts in the example of {library}")
        settings += "module.exports = connection;" if self.suffix == "js" else ""
        (self.folder / f"settings.{self.suffix}").write_text(settings)
        self.processes, self.sent, self.stored = [], 0, set()
        self.has_enough = threading.Event()

    def start(self, role, command, **options):
        name, log = f"the {role} of {self.library}", self.folder / f"{role}.log"
        self.processes.append(Process(name, command, log, cwd=self.folder, **options))
        return self.processes[-1].child

    def start_worker(self, is_supervised=False):
        """The worker of RQ ends at any error, so it is always started again."""
        command = [PYTHON, "-m"] * (self.suffix == "py") + self.worker_line.split()
        self.start("worker", SUPERVISOR * (is_supervised or self.library == "RQ") + command)

    def start_producer(self, rate, is_steady):
        """It sends up to `rate` jobs per second until `has_enough`. Unless it `is_steady`, it slows
        down for a worker that is behind, as on a busy machine."""
        program = f"with_{self.library.lower().replace('-', '_')}.{self.suffix}"
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        child = self.start("producer", [INTERPRETERS[self.suffix], program, "produce"], **pipes)

        def feed():
            due = 0
            with contextlib.suppress(BrokenPipeError):
                while not self.has_enough.wait(due - time.monotonic()):
                    is_ahead = not is_steady and len(self.missing()) > 2 * rate
                    due = time.monotonic() + (10 if is_ahead else 1) / rate
                    self.sent += 1
                    print(self.sent, file=child.stdin, flush=True)
                    if child.stdout.readline() == "stored\n":
                        self.stored.add(self.sent)

        self.feeder = threading.Thread(target=feed, daemon=True)
        self.feeder.start()

    def ledger(self):
        """The number and the time of each job that was done."""
        for process in self.processes:
            process.check_running()
        lines = (self.folder / "ledger").read_text().split("\n")[:-1]
        return [(int(number), float(moment)) for number, moment in map(str.split, lines)]

    def wait_for_work(self):
        """Waits until a job that is sent from now on is done, and Celery has got a result."""
        sent, flag = self.sent, self.folder / "wants-result"

        def works():
            return any(number > sent for number, _ in self.ledger())

        wait_until(f"{self.library} does a new job", works, 2 * PATIENCE, every=0.2)
        if self.library == "Celery":
            flag.touch()
            wait_until("Celery gets a result", lambda: not flag.exists(), PATIENCE)

    def missing(self):
        return self.stored - {number for number, _ in self.ledger()}

    def duplicates(self):
        ledger = self.ledger()
        return len(ledger) - len(dict(ledger))

    def longest_pause(self, start, end):
        moments = sorted(moment for _, moment in self.ledger() if start < moment < end)
        return max(b - a for a, b in itertools.pairwise([start, *moments, end]))

    def stop(self):
        self.has_enough.set()
        for process in self.processes:
            process.kill()
