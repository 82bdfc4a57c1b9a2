"""What the jobs of the Python libraries share; see queues.py."""

import os
import sys
from collections import deque

URL = os.environ["QUEUE_URL"]
IN_FLIGHT = 50


def note(number):
    """Records that a job was done, in a file: the store under test is no witness."""
    with open(os.environ["QUEUE_LEDGER"], "a") as ledger:
        ledger.write(f"{number}\n")


def produce(send, result_of):
    for line in sys.stdin:
        numbers, waiting = deque(range(*map(int, line.split()))), deque()
        while numbers or waiting:
            if numbers and len(waiting) < IN_FLIGHT:
                number = numbers.popleft()
                waiting.append((number, send(number)))
                continue
            number, job = waiting.popleft()
            if (result := result_of(job)) != 2 * number:
                sys.exit(f"job {number} has the result {result!r}")
        print("done", flush=True)
