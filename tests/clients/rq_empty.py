"""`rq_empty.py COUNT TIMEOUT` prints the seconds of RQ's `empty()`, for the benchmark `scripts`.

The server is in QUEUE_URL. A TIMEOUT of 0 leaves redis-py its default.
"""

import os
import sys

import redis
import rq
from cases import equal
from sizes import connect, count_stored, rq_fill, rq_key, timed

count, timeout = map(int, sys.argv[1:])
ids = rq_fill(rq.Queue(connection=connect()), count)
settings = {"socket_timeout": timeout} if timeout else {}
queue = rq.Queue(connection=redis.Redis.from_url(os.environ["QUEUE_URL"], **settings))
removed, seconds = timed(queue.empty)
equal(removed, count, f"jobs removed in {seconds:.1f} s")
equal(count_stored([rq_key(it) for it in ids]), 0, "removed jobs that are stored")
print(seconds)
