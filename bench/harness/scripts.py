"""Scripts that find their keys as they run, with their data. `tests/clients/sizes.py` has them too.

Each function takes a prefix for its keys and a size.
"""

from dataclasses import dataclass

Words = tuple[str | int, ...]

BATCH = 1000

ADD_JOB = (
    "local id = redis.call('INCR', KEYS[1]) redis.call('HSET', 'job:' .. id, 'data', ARGV[1]) "
    "redis.call('LPUSH', KEYS[2], id) redis.call('XADD', KEYS[3], 'MAXLEN', 100, '*', 'added', id) "
    "return id"
)

# A library of 100 functions that reach each other through a table. Each adds a job.
JOBS_LIBRARY = "#!lua name=jobs\nlocal jobs = {}\n" + "".join(
    f"function jobs.add_{n}(KEYS, ARGV) if not jobs then return end {ADD_JOB} end\n"
    f"redis.register_function('add_job_{n}', jobs.add_{n})\n"
    for n in range(100)
)

SUM = """local sum = 0
for _, id in ipairs(redis.call('LRANGE', KEYS[1], 0, -1)) do
  sum = sum + redis.call('HGET', KEYS[1] .. ':' .. id, 'price')
end
return sum"""

FOLLOW = """local key, length = KEYS[1], 0
repeat key, length = redis.call('GET', key), length + 1 until key == 'end'
return length"""

POP = """local sum = 0
while true do
  local job = redis.call('LPOP', KEYS[1])
  if not job then return sum end
  sum = sum + cjson.decode(job).id
end"""


@dataclass(frozen=True)
class Script:
    """After the commands of `fill`, `call` returns `result`."""

    fill: list[Words]
    call: Words
    result: int


def pushes(key: str, elements: list[str]) -> list[Words]:
    return [("RPUSH", key, *elements[at : at + BATCH]) for at in range(0, len(elements), BATCH)]


def listed(prefix: str, count: int) -> Script:
    """Adds up one field of the hashes whose ids are in a list."""
    fill = pushes(prefix, [str(n) for n in range(count)])
    fill += [("HSET", f"{prefix}:{n}", "price", n) for n in range(count)]
    return Script(fill, ("EVAL", SUM, 1, prefix), sum(range(count)))


def chain(prefix: str, count: int) -> Script:
    """Follows strings of which each names the next."""
    keys = [*(f"{prefix}:{n}" for n in range(count)), "end"]
    fill: list[Words] = [("SET", keys[n], keys[n + 1]) for n in range(count)]
    return Script(fill, ("EVAL", FOLLOW, 1, keys[0]), count)


def popping(prefix: str, count: int) -> Script:
    """Pops jobs until their list is empty."""
    jobs = [f'{{"id": {n}, "task": "send-mail"}}' for n in range(count)]
    return Script(pushes(prefix, jobs), ("EVAL", POP, 1, prefix), sum(range(count)))
