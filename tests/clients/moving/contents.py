"""Reads all that a server holds with ordinary commands, and compares two servers."""

import re
import time

import redis
from harness.launcher import HOST
from queues import PATIENCE

# The error of a time that is computed from a duration, on a busy machine.
SLACK_MS = 50
# Redis counts a consumer's reads of its own history, but does not tell its replicas. Only this
# group makes such reads. The tool has to ask for their times, which some servers tell as ages.
REREADING_GROUP = b"rereaders"

READS = {
    b"string": "GET {}",
    b"list": "LRANGE {} 0 -1",
    b"set": "SMEMBERS {}",
    b"zset": "ZRANGE {} 0 -1 WITHSCORES",
    b"hash": "HGETALL {}",
    b"stream": "XINFO STREAM {} FULL COUNT 0",
}


def connect(port, database=0, timeout=PATIENCE):
    """A client that leaves replies as they are, and never sends a command twice."""
    client = redis.Redis(HOST, port, database, protocol=2, retry=None, socket_timeout=timeout)
    client.response_callbacks.clear()
    return client


def call(client, line):
    return client.execute_command(*line.split())


def call_all(client, commands, transaction=False):
    pipeline = client.pipeline(transaction=transaction)
    for command in commands:
        pipeline.execute_command(*(command.split() if isinstance(command, str) else command))
    return pipeline.execute()


def knows(client, command):
    return call(client, f"COMMAND INFO {command}") != [None]


def pairs(flat):
    return dict(zip(flat[::2], flat[1::2], strict=True))


class Contents:
    """`values` and `expiries` have an item for each `(database, key)`. Times are Unix ms.

    `model` is a client of the server that decides what can be compared.
    """

    def __init__(self, port, model, renumbered=None):
        self.values, self.expiries = {}, {}
        self.is_before_7 = not knows(model, "PEXPIRETIME")
        self.has_field_expiry = knows(model, "HPEXPIRETIME")
        with connect(port) as client:
            databases = re.findall(rb"db(\d+):keys", call(client, "INFO keyspace"))
            if knows(model, "FUNCTION"):
                for library in map(pairs, call(client, "FUNCTION LIST WITHCODE")):
                    self.values["library", library[b"library_name"]] = library[b"library_code"]
        for database in map(int, databases):
            with connect(port, database) as client:
                self.read(client, (renumbered or {}).get(database, database))

    def read(self, client, database):
        keys = list(all_keys(client))
        kinds = call_all(client, [("TYPE", key) for key in keys])
        kinds = {key: kind for key, kind in zip(keys, kinds, strict=True) if kind != b"none"}
        reads = [[key if it == "{}" else it for it in READS[kinds[key]].split()] for key in kinds]
        replies, times = call_all(client, reads), expiries(client, kinds)
        for (key, kind), reply, expiry in zip(kinds.items(), replies, times, strict=True):
            self.values[database, key] = {"type": kind, "value": plain(client, key, kind, reply)}
            self.expiries[database, key] = expiry
            if kind == b"hash" and reply and self.has_field_expiry:
                fields = reply[::2]
                times = client.execute_command("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)
                for field, expiry in zip(fields, times, strict=True):
                    self.expiries[database, key, field] = expiry

    def expiring_within(self, seconds):
        """It includes what has expired while it was read."""
        end = (time.time() + seconds) * 1000
        return [name for name, expiry in self.expiries.items() if -1 != expiry < end]


def all_keys(client):
    cursor, keys = 0, set()
    while cursor != b"0":
        cursor, some = client.execute_command("SCAN", cursor, "COUNT", 1000)
        keys.update(some)
    return keys


def expiries(client, keys):
    if knows(client, "PEXPIRETIME"):
        return call_all(client, [("PEXPIRETIME", key) for key in keys])
    return [computed_expiry(client, key) for key in keys]


def computed_expiry(client, key):
    """The clock is read twice, because a busy machine can hold the server up in between."""
    while True:
        before, left, after = call_all(client, ["TIME", ("PTTL", key), "TIME"])
        before, after = (int(it[0]) * 1000 + int(it[1]) // 1000 for it in (before, after))
        if left < 0 or after - before <= 1:
            return left if left < 0 else before + left


def plain(client, key, kind, reply):
    """Leaves out what depends on a server's encoding."""
    match kind:
        case b"string" if reply and reply.startswith(b"HYLL"):
            return client.execute_command("PFCOUNT", key)
        case b"set":
            return sorted(reply)
        case b"zset":
            return [(member, float(score)) for member, score in pairs(reply).items()]
        case b"hash":
            return pairs(reply)
        case b"stream":
            stream = pairs(reply)
            groups = {it[b"name"]: plain_group(it) for it in map(pairs, stream[b"groups"])}
            names = [b"length", b"last-generated-id", b"entries"]
            return {name: stream[name] for name in names} | {"groups": groups}
    return reply


def plain_group(group):
    consumers = map(pairs, group[b"consumers"])
    return {
        "last id": group[b"last-delivered-id"],
        "consumers": {it[b"name"]: [entry[0] for entry in it[b"pending"]] for it in consumers},
        "pending": {
            it[0]: {"owner": it[1], "delivery time": it[2], "deliveries": it[3]}
            for it in group[b"pending"]
        },
    }


def differences(source, copy):
    """Yields a line for each."""
    for path, theirs, ours in unequal(source.values, copy.values, ()):
        # Claims of deleted entries, which Redis 6.2 allows, are asked for too.
        is_asked_for = REREADING_GROUP in path or source.is_before_7
        is_computed = is_asked_for and path[-1] == "delivery time"
        if not (is_computed and abs(ours - theirs) <= SLACK_MS):
            yield f"{path}: {theirs!r:.100} in the source, {ours!r:.100} in the copy"
    for name in source.expiries.keys() & copy.expiries.keys():
        theirs, ours = source.expiries[name], copy.expiries[name]
        # Before Redis 7, replicas and clients learn only times to live.
        if abs(ours - theirs) > (SLACK_MS if source.is_before_7 else 0):
            yield f"{name}: expires at {theirs} in the source, at {ours} in the copy"


def unequal(theirs, ours, path):
    """Yields the innermost parts that differ, with their paths."""
    if theirs == ours:
        return
    if isinstance(theirs, list) and isinstance(ours, list):
        theirs, ours = dict(enumerate(theirs)), dict(enumerate(ours))
    if not (isinstance(theirs, dict) and isinstance(ours, dict)):
        yield path, theirs, ours
        return
    for name in theirs | ours:
        yield from unequal(theirs.get(name), ours.get(name), (*path, name))
