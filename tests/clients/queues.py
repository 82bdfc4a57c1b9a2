"""Real workers and producers of job queues, with default settings, as processes.

The programs in jobs/ find the server in QUEUE_URL. A job doubles its number, and appends the number
to the file QUEUE_LEDGER. For each line `FIRST END` of its input, a producer sends those jobs, 50 at
a time, checks their results, and prints `done`. For BullMQ, QUEUE_IN_FLIGHT replaces the 50,
and QUEUE_NAME names the queue.

`queues.py LIBRARY PORT SECONDS` prints the jobs per second of an empty server, for benchmarks.
"""

import atexit
import contextlib
import os
import re
import select
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

JOBS = Path(__file__).with_name("jobs")
PYTHON = sys.executable
# Seconds without a finished job after which a queue counts as stuck.
PATIENCE = 60

WORKERS = {
    "Celery": [PYTHON, "-m", "celery", "--app", "celery_jobs", "worker", "--concurrency", "2"],
    "RQ": [PYTHON, "-m", "rq.cli", "worker", "--with-scheduler"],
    "BullMQ": ["node", "bullmq_jobs.js"],
    "Sidekiq": ["sidekiq", "--require", "./sidekiq_jobs.rb"],
}
PRODUCERS = {
    "Celery": [PYTHON, "celery_jobs.py"],
    "RQ": [PYTHON, "rq_jobs.py"],
    "BullMQ": ["node", "bullmq_jobs.js", "produce"],
    "Sidekiq": ["ruby", "sidekiq_jobs.rb"],
}


class Process:
    """A program that ends with this one, together with its children."""

    def __init__(self, name, command, log, **options):
        self.name, self.log = name, Path(log)
        with self.log.open("a") as output:
            options = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output} | options
            self.child = subprocess.Popen(command, process_group=0, text=True, **options)
        atexit.register(self.kill)

    def kill(self):
        atexit.unregister(self.kill)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.child.pid, signal.SIGKILL)
        self.child.wait()

    def check_running(self):
        if (status := self.child.poll()) is not None:
            raise AssertionError(f"{self.name} ended with {status}: {self.log.read_text()[-450:]}")

    def check_quiet(self):
        """Libraries survive errors and lost connections, but they log them."""
        self.check_running()
        if found := re.search(r"(Error|ERROR|Traceback|Connection.* lost).*", self.log.read_text()):
            raise AssertionError(f"{self.name} has logged in {self.log}: {found[0]}")


def start(library, role, server, folder, **options):
    """Starts the `worker` or the `producer` of a library. `server` is a URL or a local port."""
    url = server if "://" in str(server) else f"redis://127.0.0.1:{server}/0"
    ledger = f"{folder}/{library}.ledger"
    env = os.environ | {"QUEUE_URL": url, "RQ_REDIS_URL": url, "QUEUE_LEDGER": ledger}
    command = (WORKERS if role == "worker" else PRODUCERS)[library]
    log = f"{folder}/{library}-{role}.log"
    return Process(f"the {role} of {library}", command, log, cwd=JOBS, env=env, **options)


class Queue:
    """A worker and a producer of one library."""

    def __init__(self, library, port, folder, worker_port=None):
        self.library, self.sent = library, 0
        self.ledger = Path(folder, f"{library}.ledger")
        self.ledger.touch()
        self.worker = start(library, "worker", worker_port or port, folder)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.producer = start(library, "producer", port, folder, **pipes)

    def begin(self, count):
        print(self.sent, self.sent + count, file=self.producer.child.stdin, flush=True)
        self.sent += count

    def progress(self):
        """A number that grows with each job that is done."""
        return self.ledger.stat().st_size

    def finish(self):
        """Waits until the producer has all results."""
        output, progress, since = self.producer.child.stdout, None, None
        while not (select.select([output], [], [], 0.2)[0] and output.readline()):
            self.worker.check_running()
            self.producer.check_running()
            if progress != self.progress():
                progress, since = self.progress(), time.monotonic()
            if time.monotonic() > since + PATIENCE:
                self.check()
                raise AssertionError(f"{self.library}: all jobs are done, but a result is missing")

    def check(self):
        """Each job was done once, and nobody has seen an error."""
        self.worker.check_quiet()
        self.producer.check_quiet()
        done, sent = Counter(map(int, self.ledger.read_text().split())), Counter(range(self.sent))
        if done != sent:
            lost, repeated = list(sent - done)[:20], list(done - sent)[:20]
            raise AssertionError(f"{self.library}: jobs not done: {lost}; done twice: {repeated}")

    def stop(self):
        self.producer.kill()
        self.worker.kill()


def jobs_per_second(queue, seconds):
    def timed(count):
        began = time.monotonic()
        queue.begin(count)
        queue.finish()
        return count / (time.monotonic() - began)

    timed(10)  # Waits for the worker to start.
    # Enough for the number in flight to be reached, and kept for most of the time.
    least = 2 * int(os.environ.get("QUEUE_IN_FLIGHT", 50))
    rate = timed(max(least, int(seconds * timed(least))))
    queue.check()
    return rate


# Python runs its exit handlers only if a signal raises an exception.
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))

if __name__ == "__main__":
    library, port, seconds = sys.argv[1:]
    with tempfile.TemporaryDirectory() as folder:
        queue = Queue(library, port, folder)
        print(f"{jobs_per_second(queue, float(seconds)):.1f}")
        queue.stop()
