"""redis-cli, redis-py, Celery and client/python over TLS, as a user with limited rights.

The user `shop` has the role for applications, on the keys and channels that xtask/src/secure.rs
lists. CORACLE_CACERT names the CA, and SHOP_PASSWORD holds the password.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import queues
import redis
from cases import CORE_PORTS, PLAIN_PORTS, Skip, case, equal, raises, run, true, wait_until
from redis.exceptions import NoPermissionError

HOST, CA, PASSWORD = "127.0.0.1", os.environ["CORACLE_CACERT"], os.environ["SHOP_PASSWORD"]
LOGIN = {"username": "shop", "password": PASSWORD, "ssl": True, "ssl_ca_certs": CA}


def url(port, host=HOST, db=0):
    return f"rediss://shop:{PASSWORD}@{host}:{port}/{db}?ssl_cert_reqs=required&ssl_ca_certs={CA}"


os.environ["QUEUE_URL"] = url(PLAIN_PORTS[0])
sys.path += [str(queues.JOBS), str(Path(__file__).parents[2] / "client/python")]
import celery_jobs  # noqa: E402
from coracle import Client  # noqa: E402

scratch = tempfile.TemporaryDirectory()
worker = queues.start("Celery", "worker", url(PLAIN_PORTS[-1]), scratch.name)


def redis_cli(port, *words, tls=("--tls", "--cacert", CA)):
    if not shutil.which("redis-cli"):
        raise Skip("redis-tools is not installed")
    command = ["redis-cli", "-c", "-p", str(port), "--user", "shop", *tls, *words]
    environment = os.environ | {"REDISCLI_AUTH": PASSWORD}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=30)
    return (done.stdout + done.stderr).strip()


@case("redis-cli --tls follows redirects, and keeps to its keys")
def _():
    for number in range(8):
        equal(redis_cli(CORE_PORTS[0], "INCR", f"shop:cli:{number}"), "1")
    for words in (("GET", "other"), ("FLUSHALL",), ("PUBLISH", "other", "text")):
        true("NOPERM" in redis_cli(PLAIN_PORTS[0], *words), f"{words} is refused")
    true("requires TLS" in redis_cli(PLAIN_PORTS[0], "PING", tls=()), "plain text is refused")


@case("redis-py pipelines, runs scripts and subscribes")
def _():
    for protocol in (2, 3):
        client = redis.Redis(HOST, PLAIN_PORTS[0], protocol=protocol, **LOGIN)
        large = os.urandom(1 << 20)
        replies = client.pipeline().set("shop:a", large).set("shop:b", 1).get("shop:a").execute()
        equal(replies, [True, True, large])
        equal(client.eval("return redis.call('INCR', KEYS[1])", 1, "shop:b"), 2)
        with redis.from_url(url(PLAIN_PORTS[1])).pubsub() as listener:
            listener.subscribe("shop:news")
            equal(listener.get_message(timeout=30)["type"], "subscribe")
            client.publish("shop:news", "hello")
            equal(listener.get_message(timeout=30)["data"], b"hello")


@case("redis-py is refused outside the user's rights")
def _():
    client = redis.Redis(HOST, PLAIN_PORTS[0], **LOGIN)
    raises(NoPermissionError, lambda: client.get("other"))
    raises(NoPermissionError, lambda: client.publish("other", "text"))
    raises(NoPermissionError, client.flushall)
    raises(redis.ResponseError, lambda: client.eval("return redis.call('GET', 'other')", 0))


@case("the cluster client of redis-py reaches all cores")
def _():
    client = redis.RedisCluster(HOST, CORE_PORTS[0], **LOGIN)
    equal([client.incr(f"shop:cluster:{number}") for number in range(100)], [1] * 100)
    raises(NoPermissionError, lambda: client.get("other"))


@case("the Python client takes URLs and options")
def _():
    for client in (Client([url(PLAIN_PORTS[0])]), Client([(HOST, PLAIN_PORTS[1])], **LOGIN)):
        client.write("DEL", "shop:n")
        equal(client.transaction(("INCR", "shop:n"), ("INCR", "shop:n")), [1, 2])
        raises(NoPermissionError, lambda client=client: client.write("INCR", "other"))


@case("the Python client passes a node that it cannot verify, and stops if that is all")
def _():
    wrong = [url(port, "localhost") for port in PLAIN_PORTS]
    equal(Client([wrong[0], url(PLAIN_PORTS[0])]).read("GET", "shop:none"), None)
    began = time.monotonic()
    raises(redis.ConnectionError, lambda: Client(wrong).read("GET", "shop:n"), "localhost")
    true(time.monotonic() - began < 20, "it has waited for its timeout")


@case("Celery runs jobs and broadcasts")
def _():
    jobs = [celery_jobs.double.delay(number) for number in range(10)]
    equal([job.get(queues.PATIENCE) for job in jobs], list(range(0, 20, 2)))
    replies = celery_jobs.app.control.ping(timeout=queues.PATIENCE, limit=1)
    equal([list(reply.values()) for reply in replies], [[{"ok": "pong"}]])
    worker.check_quiet()


@case("Celery runs a named worker, and shows its events")
def _():
    celery = [sys.executable, "-u", "-m", "celery", "--app", "celery_jobs"]
    events, named = (
        queues.Process(line, celery + line.split(), f"{scratch.name}/{line[0]}", cwd=queues.JOBS)
        for line in ["events --dump", "worker -n mail@host --pool solo --task-events"]
    )
    wait_until("an event is shown", lambda: "mail@host" in events.log.read_text())
    wait_until("it answers", lambda: celery_jobs.app.control.ping(["mail@host"]))
    for process in (events, named):
        process.check_quiet()
        process.kill()


@case("Celery is refused on a queue of somebody else")
def _():
    raises(Exception, lambda: celery_jobs.double.apply_async([1], queue="other"), "permissions")


run("secure")
