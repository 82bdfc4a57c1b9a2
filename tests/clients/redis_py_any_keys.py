"""redis-py as applications use it: default pipelines on unrelated keys, and `lock()`."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import redis
import redis.asyncio
from redis.exceptions import LockNotOwnedError, WatchError

from cases import PLAIN_PORTS, case, equal, raises, run, true, wait_until


def client(node=0, kind=redis.Redis, **options):
    port = PLAIN_PORTS[node % len(PLAIN_PORTS)]
    return kind(host="127.0.0.1", port=port, socket_timeout=30, decode_responses=True, **options)


def on_every_node(work):
    with ThreadPoolExecutor(len(PLAIN_PORTS)) as pool:
        list(pool.map(work, range(len(PLAIN_PORTS))))


@case("a default pipeline on unrelated keys")
def _():
    for protocol in (2, 3):
        keys = [f"any:pipe:{protocol}:{i}" for i in range(30)]
        pipe = client(protocol=protocol).pipeline()
        for i, key in enumerate(keys):
            pipe.set(key, i).incr(key)
        replies = pipe.mget(keys).ping().execute()
        values = [str(i + 1) for i in range(30)]
        equal(replies, [reply for i in range(30) for reply in (True, i + 1)] + [values, True])
        equal(client(1).mget(keys), values)
        equal(client(2).delete(*keys, "any:pipe:none"), 30)
        equal(client().exists(*keys), 0)


@case("a change of one watched key stops all writes")
def _():
    keys = [f"any:watch:{i}" for i in range(10)]
    client().mset(dict.fromkeys(keys, "old"))
    with client().pipeline() as pipe:
        pipe.watch(*keys)
        client(1).set(keys[-1], "other")
        pipe.multi()
        pipe.mset(dict.fromkeys(keys[:-1], "new"))
        raises(WatchError, pipe.execute)
    equal(client(2).mget(keys), ["old"] * 9 + ["other"])


@case("transfers in pipelines are never seen half done")
def _():
    accounts = [f"any:account:{i}" for i in range(6)]
    client().mset(dict.fromkeys(accounts, 100))

    def transfer(node):
        r = client(node)
        for i in range(12):
            r.pipeline().decrby(accounts[i % 3], 5).incrby(accounts[3 + i % 3], 5).execute()
            equal(sum(map(int, r.mget(accounts))), 600, "the total")

    on_every_node(transfer)
    moved = 20 * len(PLAIN_PORTS)
    equal(client().mget(accounts), [str(100 - moved)] * 3 + [str(100 + moved)] * 3)


@case("a lock has one holder until it is released")
def _():
    first, second = (client(node).lock("any:lock", timeout=100) for node in (0, 1))
    equal(first.acquire(blocking=False), True)
    equal(second.acquire(blocking=False), False, "a second holder")
    equal((first.owned(), second.owned(), second.locked()), (True, False, True))
    first.release()
    equal(second.acquire(blocking=False), True, "after the release")
    second.release()
    equal(first.locked(), False)


@case("extend and reacquire change when a lock expires")
def _():
    def expires_in(seconds):
        left = client(1).ttl("any:extended")
        true(seconds - 50 < left <= seconds, f"{left} s are left, wanted {seconds}")

    with client().lock("any:extended", timeout=100) as lock:
        lock.extend(200)
        expires_in(300)
        lock.extend(500, replace_ttl=True)
        expires_in(500)
        lock.reacquire()
        expires_in(100)


@case("the holder of an expired lock cannot touch its successor's")
def _():
    late, successor = client().lock("any:late", timeout=0.1), client(1).lock("any:late", timeout=99)
    equal(late.acquire(blocking=False), True)
    wait_until("the lock expires", lambda: successor.acquire(blocking=False))
    raises(LockNotOwnedError, lambda: late.extend(10))
    raises(LockNotOwnedError, late.release)
    equal(successor.owned(), True)
    successor.release()


@case("a lock protects a read and a write")
def _():
    client().set("any:guarded", 0)

    def count(node):
        r = client(node)
        for _ in range(10):
            with r.lock("any:guard", timeout=100, sleep=0.005, blocking_timeout=60):
                r.set("any:guarded", int(r.get("any:guarded")) + 1)

    on_every_node(count)
    equal(client().get("any:guarded"), str(10 * len(PLAIN_PORTS)))


@case("pipeline and lock with asyncio")
def _():
    async def use():
        async with client(kind=redis.asyncio.Redis) as r:
            async with r.lock("any:async", timeout=100):
                equal(await r.lock("any:async").acquire(blocking=False), False, "a second holder")
                pipe = r.pipeline().set("any:async:a", 1).set("any:async:b", 2)
                equal(await pipe.get("any:async:a").execute(), [True, True, "1"])
            equal(await r.exists("any:async"), 0)

    asyncio.run(use())


@case("the documented migration makes no key permanent")
def _():
    page = (Path(__file__).parents[2] / "docs/commands.md").read_text()
    recipe = page.split("```python\n")[1].split("```")[0]
    target = redis.Redis(host="127.0.0.1", port=PLAIN_PORTS[0], socket_timeout=30)
    target.set("any:moved", "v")
    payload = target.dump("any:moved")
    # No real server can be made to answer PTTL with 0 when it is wanted.
    ttls, source = [-1, 100_000, 0, -2], Mock()
    keys = [f"any:moved:{ttl}" for ttl in ttls]
    source.scan_iter.return_value = keys
    source.pipeline().dump().pttl().execute.side_effect = [(payload, ttl) for ttl in ttls]
    exec(recipe, {"redis": source, "coracle": target})  # noqa: S102
    equal([target.persist(key) for key in keys[:2]], [False, True], "has a time to live")
    equal(target.mget(keys), [b"v", b"v", None, None])


run("redis-py")
