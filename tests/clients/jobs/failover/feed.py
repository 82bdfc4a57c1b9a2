"""What the Python programs of applications.py share."""

import sys
import time
import traceback


def work(number):
    time.sleep(0.02)
    with open("ledger", "a") as ledger:
        ledger.write(f"{number} {time.time()}\n")
    return 2 * number


def produce(send):
    for line in sys.stdin:
        try:
            send(int(line))
            print("stored", flush=True)
        except Exception:
            traceback.print_exc()
            print("failed", flush=True)
