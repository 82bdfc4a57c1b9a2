"""Django's cache with the backend of django-redis, on plain ports."""

from django.conf import settings
from django.core.cache import caches

from cases import PLAIN_PORTS, case, equal, raises, run, true

settings.configure(
    CACHES={
        name: {
            "BACKEND": "django_redis.cache.RedisCache",
            "LOCATION": f"redis://127.0.0.1:{port}/0",
            "KEY_PREFIX": "django",
            "OPTIONS": {"SOCKET_TIMEOUT": 30},
        }
        for name, port in (("default", PLAIN_PORTS[0]), ("other", PLAIN_PORTS[-1]))
    }
)
cache, other = caches["default"], caches["other"]


@case("set_many, get_many and delete_many")
def _():
    values = {f"many:{i}": {"number": i} for i in range(40)}
    keys = list(values)
    cache.set_many(values, timeout=100)
    equal(dict(other.get_many([*keys, "many:none"])), values)
    true(all(0 < other.ttl(key) <= 100 for key in keys), "every key has the timeout")
    equal(cache.delete_many(keys[1:]), 39)
    equal(dict(other.get_many(keys)), {"many:0": {"number": 0}})


@case("add, incr and decr")
def _():
    cache.delete("count")
    raises(ValueError, lambda: cache.incr("count"), "not found")
    equal((cache.add("count", 10), other.add("count", 20)), (True, False))
    equal((other.incr("count", 5), cache.decr("count"), other.get("count")), (15, 14, 14))


@case("delete_pattern leaves other keys")
def _():
    cache.set_many({f"page:{i}": i for i in range(30)} | {"kept": "yes"})
    equal(other.delete_pattern("page:*", itersize=1000), 30)
    equal((cache.keys("page:*"), cache.get("kept")), ([], "yes"))


@case("a lock has one holder until it is released")
def _():
    second = other.lock("lock", timeout=100)
    with cache.lock("lock", timeout=100):
        equal(second.acquire(blocking=False), False, "a second holder")
    equal(second.acquire(blocking=False), True, "after the release")
    second.release()


run("django-redis")
