"""Flask-Caching and Flask-Limiter on plain ports, with one application for each node."""

import time
import uuid
from concurrent.futures import ThreadPoolExecutor

from flask import Flask
from flask_caching import Cache
from flask_limiter import Limiter

from cases import PLAIN_PORTS, case, equal, run, true, wait_until

URLS = [f"redis://127.0.0.1:{port}/0" for port in PLAIN_PORTS]
STRATEGIES = ("fixed-window", "moving-window", "sliding-window-counter")


def cached_apps():
    """An application and its cache for the first and the last node; they share new keys."""
    config = {"CACHE_TYPE": "RedisCache", "CACHE_KEY_PREFIX": f"flask:{uuid.uuid4()}:"}
    for url in (URLS[0], URLS[-1]):
        app = Flask(__name__)
        yield app, Cache(app, config=config | {"CACHE_REDIS_URL": url})


@case("Flask-Caching: set_many, get_many, delete_many and clear")
def _():
    (_, cache), (_, other) = cached_apps()
    values = {f"many:{i}": [i] for i in range(40)}
    keys = list(values)
    equal(cache.set_many(values), keys)
    equal(other.get_many(*keys, "none"), [*values.values(), None])
    cache.delete_many(*keys[:20])
    equal(other.get_many(*keys), [None] * 20 + [[i] for i in range(20, 40)])
    equal(cache.clear(), True)
    equal(other.get_many(*keys), [None] * 40)


@case("Flask-Caching: a cached view runs once")
def _():
    calls = []

    def view():
        calls.append(None)
        return f"call {len(calls)}"

    pages = []
    for app, cache in cached_apps():
        app.get("/")(cache.cached(timeout=100)(view))
        pages += [app.test_client().get("/").text for _ in range(2)]
    equal(pages, ["call 1"] * 4)


@case("Flask-Caching: memoize and delete_memoized")
def _():
    calls = []

    def square(number):
        calls.append(number)
        return number * number

    (_, cache), (_, other) = cached_apps()
    here, there = cache.memoize(100)(square), other.memoize(100)(square)
    equal([here(3), there(3), there(4), here(4)], [9, 9, 16, 16])
    equal(calls, [3, 4])
    other.delete_memoized(there)
    equal((here(3), calls), (9, [3, 4, 3]))


def limited(strategy, limit):
    """Returns a function that makes request number n of a new user, on the nodes in turn."""
    user, apps = str(uuid.uuid4()), []
    for url in URLS:
        app = Flask(__name__)
        # An error of the store fails the case with its own text, not as status 500.
        app.testing = True
        app.limiter = Limiter(
            lambda: user,
            app=app,
            default_limits=[limit],
            storage_uri=url,
            strategy=strategy,
            headers_enabled=True,
        )
        app.get("/")(lambda: "hello")
        apps.append(app)
    return lambda n=0: apps[n % len(apps)].test_client().get("/")


for strategy in STRATEGIES:

    @case(f"Flask-Limiter: {strategy} counts down and refuses")
    def _(strategy=strategy):
        replies = list(map(limited(strategy, "3/hour"), range(5)))
        equal([reply.status_code for reply in replies], [200, 200, 200, 429, 429])
        equal([int(reply.headers["X-RateLimit-Remaining"]) for reply in replies], [2, 1, 0, 0, 0])
        true(0 < int(replies[-1].headers["Retry-After"]) <= 2 * 3600, "it says when to retry")

    @case(f"Flask-Limiter: {strategy} is exact for concurrent requests")
    def _(strategy=strategy):
        with ThreadPoolExecutor(6) as pool:
            replies = pool.map(limited(strategy, "20/hour"), range(36))
        equal(sorted(reply.status_code for reply in replies), [200] * 20 + [429] * 16)

    @case(f"Flask-Limiter: {strategy} admits again in the next window")
    def _(strategy=strategy):
        request, start = limited(strategy, "1/second"), time.monotonic()
        equal(request().status_code, 200)
        wait_until("a request is admitted", lambda: request(1).status_code == 200)
        true(time.monotonic() - start > 0.5, "a request was admitted in the same window")


@case("Flask-Limiter: reset forgets all counts")
def _():
    request = limited("fixed-window", "1/hour")
    equal([request().status_code, request(1).status_code], [200, 429])
    Limiter(str, app=Flask(__name__), storage_uri=URLS[-1]).reset()
    equal(request().status_code, 200)


run("flask")
