import contextlib
from pathlib import Path

import feed
from settings import app, options

# By default, a job that a failed connection has left in `unacked` waits there for an hour.
options |= {"visibility_timeout": 10, "unacked_mutex_expire": 5}
options |= {"unacked_restore_interval": 2, "unacked_restore_throttle": 1}


@app.task(name="work")
def work(number, padding=""):
    return feed.work(number)


def send(number):
    job = work.delay(number)
    flag = Path("wants-result")
    for _ in range(3):
        with contextlib.suppress(Exception):
            if flag.exists() and job.get(timeout=0.5) == 2 * number:
                flag.unlink()


if __name__ == "__main__":
    feed.produce(send)
