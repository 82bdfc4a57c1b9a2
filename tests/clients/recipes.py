"""The code of docs/recipes.md, unmodified, on three machines that it starts with CORACLE_BINARY.

Every seventh reply is lost after its command was executed, and each case kills the master.
"""

import itertools
import os
import random
import re
import sqlite3
import tempfile
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import machines
import redis
from cases import Skip, case, equal, raises, run, true, wait_until

REFUSAL = machines.enter_private_network()
WORKERS = 6

page = {}
for block in re.findall(
    r"```python\n(.*?)```", (machines.ROOT / "docs/recipes.md").read_text(), re.DOTALL
):
    exec(block, page)


def lose_replies(client):
    execute, count = client.execute_command, itertools.count(1)

    def sometimes(*command):
        reply = execute(*command)
        if next(count) % 7 == 0:
            raise redis.ConnectionError("the reply is lost")
        return reply

    client.execute_command = sometimes


def under_failover(work, count):
    """The results of `work` for 0 to `count`. The master is killed after a third of them."""
    if REFUSAL:
        raise Skip(REFUSAL)
    cluster.settle()
    # The first master is appointed a moment after all nodes are ready. `call` waits for one.
    page["call"]("PING")
    host = page["sentinel"].discover_master("mymaster")[0]
    # The last third starts after the kill, however fast the rest is.
    last_third = 2 * count // 3
    with ThreadPoolExecutor(WORKERS) as pool:
        futures = [pool.submit(work, number) for number in range(last_third)]
        futures[count // 3].result()
        with cluster.machines[machines.HOSTS.index(host)].killed():
            futures += [pool.submit(work, number) for number in range(last_third, count)]
            return [future.result() for future in futures]


@case("a lock has one holder, and its tokens rise")
def _():
    holder, tokens = threading.Lock(), []

    def hold(_):
        owner = uuid.uuid4().hex
        while (token := page["acquire"]("report", owner, 60_000)) is None:
            time.sleep(0.01)
        true(holder.acquire(blocking=False), "two holders")
        tokens.append(token)
        time.sleep(0.005)
        holder.release()
        page["release"]("report", owner)

    under_failover(hold, 24)
    equal(tokens, list(range(1, 25)))


@case("the token of a paused holder is refused")
def _():
    if REFUSAL:
        raise Skip(REFUSAL)
    database = sqlite3.connect(":memory:")
    database.executescript("CREATE TABLE report (text, token); INSERT INTO report VALUES ('', 0)")
    old = page["acquire"]("paused", "first", 100)
    wait_until("the lock expires", lambda: page["acquire"]("paused", "second", 60_000))
    new = page["acquire"]("paused", "second", 60_000)
    true(page["save_report"](database, "new", new), "the holder writes")
    true(not page["save_report"](database, "old", old), "the former holder does not")
    page["release"]("paused", "first")
    equal(page["acquire"]("paused", "third", 60_000), None)


@case("a rate limiter allows exactly its limit")
def _():
    equal(sum(under_failover(lambda _: page["allow"]("ada", 60, 600_000), 90)), 60)
    true(page["allow"]("bob", 1, 1000), "each user has a window")
    wait_until("the window moves on", lambda: page["allow"]("bob", 1, 1000))


@case("each transfer takes effect once")
def _():
    chance, accounts = random.Random(1), range(4)
    orders = [(n, *chance.sample(accounts, 2), chance.randint(1, 80)) for n in range(60)]
    if not REFUSAL:
        page["call"]("MSET", *(it for n in accounts for it in (f"account:{n}", 100)))
    # Two workers get each order.
    outcomes = under_failover(lambda n: page["transfer"](*orders[n // 2]), 2 * len(orders))
    equal(outcomes[::2], outcomes[1::2], "a repeated transfer has the first outcome")
    equal(set(outcomes), {False, True})
    balances = [100] * len(accounts)
    for _, source, target, cents in itertools.compress(orders, outcomes[::2]):
        balances[source] -= cents
        balances[target] += cents
    raises(redis.ResponseError, lambda: page["transfer"](0, 0, 1, 999), "another transfer")
    for wrong in [(0, 0, 1), (0, 1, -1), (0, 1, 0.5)]:
        raises(redis.ResponseError, lambda it=wrong: page["transfer"]("new", *it), "invalid")
    equal([int(page["call"]("GET", f"account:{n}")) for n in accounts], balances)
    true(min(balances) >= 0, "no account is overdrawn")


with tempfile.TemporaryDirectory(dir=Path(os.environ["CORACLE_BINARY"]).parent) as folder:
    cluster = None if REFUSAL else machines.Coracle(Path(folder), "sentinel_port = 26379")
    lose_replies(page["client"])
    try:
        run("recipes")
    finally:
        if cluster:
            cluster.remove()
