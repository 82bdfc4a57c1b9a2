"""Applications that write to the source until they lose their connections."""

import itertools
import random
import threading
import time
from collections import Counter

import redis

from .contents import REREADING_GROUP, call, call_all, connect, knows

# The source's databases. Celery and BullMQ have others.
DATABASES = (0, 3, 4)
# In the names of the counters. A transaction with this word does harm if it is replayed twice.
TALLY = "tally:"
LOCK_MS = 2000
HOUR_MS = 3_600_000
OLD_KEYS, OLD_VALUE_BYTES = 600, 1500

ADD_TO_BOTH = "for _, key in ipairs(KEYS) do redis.call('INCRBY', key, ARGV[1]) end"
RENEW = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('PEXPIRE', KEYS[1], ARGV[2])"
LIBRARY = """#!lua name=library{0}
-- Version {1}.
redis.register_function('push{0}', function(keys) return redis.call('RPUSH', keys[1], {1}) end)
"""

# `{a}` and `{b}` choose among a few keys, `{n}` is a number, and `{db}` is another database.
# Many of these reach a replica as other commands. A `;` joins the commands of a transaction.
COMMANDS = [
    "SET text:{a} {n}",
    "SET text:{a} {n} EX 3600",
    "SET text:{a} {n} XX KEEPTTL",
    "SETEX text:{a} 7200 {n}",
    "MSET text:{a} {n} text:{b} {n}",
    "APPEND text:{a} {n}",
    "GETEX text:{a} PX 5000000",
    "GETDEL text:{a}",
    "PERSIST text:{a}",
    "EXPIRE text:{a} 4000",
    "SET text:{a} {n} ; RENAME text:{a} renamed:{b}",
    "COPY text:{a} copied:{b} DB {db} REPLACE",
    "SET moved:{n} {n} ; MOVE moved:{n} {db}",
    "INCRBYFLOAT float:{a} 0.{n}",
    "SETBIT bits:{a} {n} 1",
    "PFADD visitors:{a} {n}",
    "PFCOUNT visitors:{a}",
    "RPUSH list:{a} {n} {a} {b}",
    "LMOVE list:{a} list:{b} LEFT RIGHT",
    "RPUSH list:{a} {n} ; BLPOP list:{a} 1",
    "LTRIM list:{a} -20 -1",
    "SORT list:{a} STORE sorted:{b}",
    "SADD set:{a} {n} {a} {b}",
    "SPOP set:{a} 2",
    "SUNIONSTORE union:{a} set:{a} set:{b}",
    "HSET hash:{a} field:{b} {n}",
    "HINCRBYFLOAT hash:{a} float 0.{n}",
    "HDEL hash:{a} field:{b}",
    "PEXPIRE hash:{a} 9000000",
    "ZADD ranks:{a} 0.{n} {n}",
    "ZINCRBY ranks:{a} 0.{n} {b}",
    "ZPOPMIN ranks:{a}",
    "GEOADD places:{a} 13.{n} 52.{n} {b}",
    "UNLINK old:{n}",
    "PUBLISH news {n}",
    # Keys that expire in the source, and of which some begin again.
    "SET brief:{n} {n} PX 1{a}0",
    "INCR window:{a} ; PEXPIRE window:{a} 1{n}",
    "RPUSH recent:{a} {n} ; PEXPIRE recent:{a} 1{n}",
]
FIELD_COMMANDS = [
    "HSET session:{a} {b} {n} ; HPEXPIRE session:{a} 1{n} FIELDS 1 {b}",
    "HSET session:{a} {n} {n} ; HEXPIRE session:{a} 3600 FIELDS 1 {n}",
]


class Writers:
    """A thread for each kind of writer. The seed decides the commands, but not their timing."""

    def __init__(self, port, seed):
        self.port, self.errors, self.may_end = port, [], False
        # The sums of the acknowledged increments, by database and key.
        self.tallies = Counter()
        self.lock_ms, self.renewed_for_ms = LOCK_MS, None
        kinds = [self.count, self.renew_locks, self.consume, self.mix]
        self.threads = [
            threading.Thread(target=self.run, args=(kind, f"{seed} {n}"), daemon=True)
            for n, kind in enumerate(kinds)
        ]
        with connect(port) as client:
            draw = random.Random(seed)
            old = [("SET", f"old:{n}", draw.randbytes(OLD_VALUE_BYTES)) for n in range(OLD_KEYS)]
            call_all(client, old)
        for thread in self.threads:
            thread.start()

    def run(self, kind, seed):
        """A writer is a generator of the seconds that it pauses."""
        # Without a timeout, because the source is paused for as long as the cut-over takes.
        clients = {it: connect(self.port, it, timeout=None) for it in DATABASES}
        try:
            for seconds in kind(clients, random.Random(seed)):
                time.sleep(seconds)
                if self.may_end:
                    return
        except Exception as error:
            if not (self.may_end and isinstance(error, redis.ConnectionError)):
                self.errors.append(f"{kind.__name__}: {error!r}")

    def have_ended(self):
        return not any(it.is_alive() for it in self.threads)

    def count(self, clients, draw):
        while True:
            database, amount = draw.choice(DATABASES), draw.randrange(1, 100)
            client, keys = clients[database], [f"{TALLY}{n}" for n in draw.sample(range(16), 2)]
            match draw.randrange(3):
                case 0:
                    keys.pop()
                    client.execute_command("INCRBY", *keys, amount)
                case 1:
                    call_all(client, [("INCRBY", key, amount) for key in keys], transaction=True)
                case 2:
                    client.execute_command("EVAL", ADD_TO_BOTH, 2, *keys, amount)
            self.tallies.update({(database, key.encode()): amount for key in keys})
            yield 0.02

    def renew_locks(self, clients, draw):
        """No name is used twice, so no later write repairs a lock that the copy has lost."""
        numbers, held = itertools.count(), {it: [] for it in DATABASES}
        while True:
            lock_ms = self.lock_ms
            for database, client in clients.items():
                # Enough for every shard to have one.
                taken = [f"lock:{next(numbers)}" for _ in range(12 - len(held[database]))]
                call_all(client, [f"SET {it} owner NX PX {lock_ms}" for it in taken])
                locks = held[database] + taken
                renewals = [("EVAL", RENEW, 1, it, "owner", lock_ms) for it in locks]
                held[database] = list(itertools.compress(locks, call_all(client, renewals)))
            self.renewed_for_ms = lock_ms
            yield draw.uniform(0.2, 0.4)

    def consume(self, clients, draw):
        streams = [(client, f"stream:{n}") for client in clients.values() for n in range(2)]
        groups = ["workers", REREADING_GROUP.decode()]
        for (client, key), group in itertools.product(streams, groups):
            call(client, f"XGROUP CREATE {key} {group} 0 MKSTREAM")
            # So that `~` finds whole nodes to remove in a short run.
            call(client, "CONFIG SET stream-node-max-entries 5")
        while True:
            (client, key), group = draw.choice(streams), draw.choice(groups)
            consumer = f"consumer{draw.randrange(4)}"
            trim = draw.choice(["", "MAXLEN ~ 40"])
            added = call(client, f"XADD {key} {trim} * n {draw.random()}").decode()
            read = f"XREADGROUP GROUP {group} {consumer} COUNT 3"
            call(client, f"{read} {draw.choice(['', '', '', 'NOACK'])} STREAMS {key} >")
            pending = [it[0].decode() for it in call(client, f"XPENDING {key} {group} - + 50")]
            entry = draw.choice(pending or [added])
            others = [
                *[f"XACK {key} {group} {entry}"] * 4,
                f"XCLAIM {key} {group} {consumer} 10 {entry}",
                f"XCLAIM {key} {group} {consumer} 0 {entry} JUSTID",
                f"XAUTOCLAIM {key} {group} {consumer} 500 {entry} COUNT 2",
                f"XREADGROUP GROUP {groups[1]} {consumer} COUNT 3 STREAMS {key} 0",
                f"XDEL {key} {entry}",
                f"XTRIM {key} MAXLEN ~ 30",
                f"XGROUP CREATECONSUMER {key} {group} idle{draw.randrange(4)}",
                f"XGROUP DELCONSUMER {key} {group} consumer0",
            ]
            call(client, draw.choice(others))
            yield 0.03

    def mix(self, clients, draw):
        commands = COMMANDS + FIELD_COMMANDS * knows(clients[0], "HPEXPIRE")
        has_functions = knows(clients[0], "FUNCTION")
        while True:
            database, other = draw.sample(DATABASES, 2)
            client, a, b, n = clients[database], *(draw.randrange(it) for it in (4, 4, 1000))
            lines = draw.choice(commands).format(a=a, b=b, n=n, db=other).split(";")
            call_all(client, lines, transaction=len(lines) > 1)
            if has_functions and draw.random() < 0.01:
                client.execute_command("FUNCTION", "LOAD", "REPLACE", LIBRARY.format(a, n))
                call(client, f"FCALL push{a} 1 list:{b}")
            yield 0.01
