"""Celery and BullMQ, whose jobs begin on the source and are finished on Coracle.

A producer prints the number of each job that was accepted, and a worker notes those that it has
done. So that jobs in every state move, some are delayed, some go to a queue that has no worker on
the source, and job 0 never ends there.
"""

import os
import re

from harness.launcher import HOST
from queues import JOBS, PYTHON, Process

CELERY = "-m celery --app moving_celery worker --pool threads --concurrency 3 --without-mingle"
CELERY_KEYS = (b"celery", b"later", b"unacked")
PRODUCERS = {
    "Celery": [PYTHON, "moving_celery.py"],
    "BullMQ": ["node", "moving_bullmq.js", "produce"],
}


class Jobs:
    def __init__(self, library, folder):
        self.library, self.folder, self.processes = library, folder, []
        self.accepted, self.ledger = folder / f"{library}.accepted", folder / f"{library}.ledger"
        self.ledger.touch()
        self.dropped = set()

    def start_on_source(self, port, database):
        self.start("worker", self.worker("celery"), port, database, {"QUEUE_ON_SOURCE": "1"})
        with self.accepted.open("w") as accepted:
            self.start("producer", PRODUCERS[self.library], port, database, {}, stdout=accepted)

    def start_on_coracle(self, port, database):
        self.start("new-worker", self.worker("celery,later"), port, database, {})

    def worker(self, celery_queues):
        if self.library == "Celery":
            return [PYTHON, *CELERY.split(), "--queues", celery_queues]
        return ["node", "moving_bullmq.js"]

    def start(self, role, command, port, database, variables, **options):
        url, log = f"redis://{HOST}:{port}/{database}", self.folder / f"{self.library}-{role}.log"
        env = os.environ | variables | {"QUEUE_URL": url, "QUEUE_LEDGER": str(self.ledger)}
        name = f"the {role} of {self.library}"
        self.processes.append(Process(name, command, log, cwd=JOBS, env=env, **options))

    def done(self):
        return numbers(self.ledger)

    def missing(self):
        return numbers(self.accepted) - self.done() - self.dropped

    def note_dropped(self, source):
        """Celery pops a job and then notes it as unacknowledged. If the pause falls between the
        two, not even the source has that job."""
        if self.library == "Celery":
            stored = str([source.values[it] for it in source.values if it[1] in CELERY_KEYS])
            self.dropped = self.missing() - {int(it) for it in re.findall(r"job-(\d+)", stored)}

    def stop(self):
        while self.processes:
            self.processes.pop().kill()


def numbers(file):
    return {int(it) for it in file.read_text().split("\n")[:-1]}
