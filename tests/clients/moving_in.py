"""Applications move from a running Redis to Coracle, while the tool, nodes and links fail.

It starts a source, three nodes of CORACLE_BINARY and `coracle import --follow`. The seed decides
the faults and the commands, but not their timing. After the cut-over every key must be equal, and
new workers must finish every job. Logs and data are kept if it fails.
"""

import argparse
import contextlib
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import redis
from cases import Skip, case, equal, raises, run, true, wait_until
from queues import PATIENCE, Process

sys.path.append(str(Path(__file__).resolve().parents[2] / "bench"))
from harness import launcher  # noqa: E402
from moving.contents import Contents, call, call_all, connect, differences  # noqa: E402
from moving.jobs import Jobs  # noqa: E402
from moving.relay import Relay, after_bytes, after_words, before_commit  # noqa: E402
from moving.writers import (  # noqa: E402
    DATABASES,
    HOUR_MS,
    LOCK_MS,
    OLD_KEYS,
    OLD_VALUE_BYTES,
    TALLY,
    Writers,
)

BINARY = os.path.abspath(os.environ["CORACLE_BINARY"])
SHARDS = 8
# The source's databases for the two job queues, and those that become colocated.
QUEUE_DATABASES = (1, 2)
RENUMBERED = {2: 100, 4: 101}
PLANTED_BUGS = [
    "marker-written-separately",
    "retry-lacks-watch",
    "resume-forgets-select",
    "new-leader-releases-expiry",
    "delivery-times-become-0",
]
A_COUNTING_COMMIT = before_commit(TALLY.encode())
CHANGE = b"KV.CONFIG\r\n$3\r\nSET"
# Where a cut-over is killed: while it copies consumer groups, while it compares, and before and
# after each change of the cluster's configuration.
CUTOVER_STEPS = [[b"XPENDING"], [b"DUMP"]]
CUTOVER_STEPS += [[CHANGE] * count + then for count in (1, 2, 3) for then in ([], [b"KV."])]


class WrongCopy(AssertionError):
    """The tool or the comparison has found the copy wrong. Only this counts as a found bug."""


class Move:
    """The servers, the tool and the applications. The tool reaches all servers through relays."""

    def __init__(self, stack, folder, server, seed):
        self.folder, self.draw, self.began = folder, random.Random(seed), time.monotonic()
        self.tool, self.tools_started, self.writers, self.queues = None, 0, None, {}
        self.cluster, sources = launcher.Cluster(folder), launcher.Cluster(folder / "source")
        stack.callback(lambda: [it.kill() for it in self.cluster.servers + sources.servers])
        settings = [f"shard_count = {SHARDS}", 'wal.segment_size = "16MiB"']
        launcher.add_nodes(self.cluster, 3, settings, BINARY)
        sources.folder.mkdir()
        port = launcher.free_port()
        flags = f"--bind {launcher.HOST} --port {port} --repl-backlog-size 256mb"
        flags += " --repl-diskless-sync-delay 0 --repl-diskless-sync "
        flags += self.draw.choice(["yes", "no"])
        command = [server, "--dir", sources.folder, "--save", "", *flags.split()]
        self.source = sources.add(command, port)
        self.until("the source is up", lambda: answer(self.source.is_up))
        self.redis = stack.enter_context(connect(port))
        self.to_source = Relay([port], traps_replies=True)
        self.to_nodes = Relay([it.port for it in self.cluster.servers])
        for closing in (self.to_source.close, self.to_nodes.close, self.kill_tool):
            stack.callback(closing)
        self.writers = Writers(port, seed)
        libraries = self.draw.sample(["Celery", "BullMQ"], 2)
        for database, library in zip(QUEUE_DATABASES, libraries, strict=True):
            self.queues[database] = jobs = Jobs(library, folder)
            stack.callback(jobs.stop)
            jobs.start_on_source(port, database)
        self.cluster.until_led()
        self.cluster.until_colocated()
        self.until("jobs are done", lambda: all(it.done() for it in self.queues.values()))

    def say(self, text):
        print(f"{time.monotonic() - self.began:5.1f} s: {text}", flush=True)

    def until(self, what, condition):
        """Fails at once if a program has ended."""

        def checked():
            if self.tool and self.tool.child.poll() is not None:
                raise WrongCopy(f"the tool has ended: {ending(self.tool)}")
            for node in self.cluster.alive():
                if node.process.poll() is not None:
                    end = node.log.read_text().split("\n   0: ")[0][-450:]
                    raise AssertionError(f"a node has ended: {end}")
            for jobs in self.queues.values():
                for process in jobs.processes:
                    process.check_running()
            equal(self.writers.errors if self.writers else [], [], "errors of the writers")
            return condition()

        wait_until(what, checked, 2 * PATIENCE)

    def pass_time(self, seconds):
        end = time.monotonic() + seconds
        self.until("the time has passed", lambda: time.monotonic() > end)

    def start(self, flags, **options):
        self.tools_started += 1
        mapping = ",".join(f"{old}:{new}" for old, new in RENUMBERED.items())
        line = f"import --from redis://{self.to_source.endpoints} --map-db {mapping} {flags}"
        line += f" --endpoints {self.to_nodes.endpoints} --spool spool"
        log = self.folder / f"tool-{self.tools_started}.log"
        return Process(flags, [BINARY, *line.split()], log, cwd=self.folder, **options)

    def start_tool(self):
        self.tool = self.start("--follow")

    def kill_tool(self):
        if self.tool:
            self.tool.kill()
        self.tool = None

    def caught(self, trap):
        self.until("the tool reaches the trap", lambda: trap.link)
        return trap.link

    def catch_commit(self):
        return self.caught(self.to_nodes.set_trap(A_COUNTING_COMMIT))

    def commit(self, link):
        link.commit()
        self.until("the node answers the transaction", link.is_answered)

    @contextlib.contextmanager
    def interrupted(self, link):
        """The tool loses this link or its life, and goes on after the block."""
        link.mute()
        is_killed = self.draw.random() < 0.5
        yield
        if is_killed:
            self.kill_tool()
            self.start_tool()
        link.hang_up()

    @contextlib.contextmanager
    def node_killed(self):
        """It hits a leader, and waits for its successors."""
        nodes = self.draw.sample(self.cluster.servers, 3)
        victim = next(it for it in nodes if it.number("coracle_groups_led"))
        victim.kill()

        def are_led():
            return sum(it.number("coracle_groups_led") for it in self.cluster.alive()) == SHARDS

        self.until("the other nodes lead all shards", are_led)
        yield
        victim.start()
        self.until("the node is up", lambda: answer(victim.is_up))
        flags = f"--wait --timeout {PATIENCE} --endpoints {victim.endpoint}"
        status = subprocess.run([BINARY, "ctl", "status", *flags.split()], capture_output=True)
        equal(status.returncode, 0, f"ctl status, with {status.stdout[-300:] + status.stderr}")

    def check_closed(self):
        with connect(self.draw.choice(self.cluster.servers).port) as client:
            raises(redis.BusyLoadingError, lambda: call(client, "GET old:0"))


def answer(ask):
    with contextlib.suppress(ConnectionError):
        return ask()


def ending(process):
    return f"status {process.child.returncode}: {process.log.read_text()[-450:]}"


def begin(move):
    """The tool is killed in the fetch and in the load. Links and nodes may fail there too."""

    def within_the_dump(relay):
        share = move.draw.uniform(0.05, 0.3)
        return relay.set_trap(after_bytes(int(share * OLD_KEYS * OLD_VALUE_BYTES)))

    def kill_the_tool(link):
        move.kill_tool()
        link.cut()
        move.start_tool()

    def cut_the_link(link):
        """The tool does not ask for a second dump by itself, because each forks the source."""
        tool, move.tool = move.tool, None
        link.cut()
        move.until("the tool gives up", lambda: tool.child.poll() is not None)
        true(tool.child.returncode == 1, f"after a broken fetch: {ending(tool)}")
        move.start_tool()

    def kill_a_node(link):
        with move.node_killed():
            link.resume()

    steps = [("fetch", move.to_source, kill_the_tool)]
    steps += [("fetch", move.to_source, cut_the_link)] * move.draw.randrange(2)
    steps += [("load", move.to_nodes, kill_the_tool)]
    steps += [("load", move.to_nodes, kill_a_node)] * move.draw.randrange(2)
    traps = (within_the_dump(relay) for _, relay, _ in steps)
    trap = next(traps)
    move.start_tool()
    for phase, _, fault in steps:
        link = move.caught(trap)
        move.say(f"{fault.__name__} in the {phase}")
        trap = next(traps, None)
        fault(link)
    move.until("the replay begins", lambda: "following:" in move.tool.log.read_text())


def lose_a_reply(move):
    link = move.catch_commit()
    with move.interrupted(link):
        move.commit(link)
    link.cut()


def commit_before_the_retry(move):
    """The first attempt arrives after the tool has read the marker again."""
    first = move.catch_commit()
    with move.interrupted(first):
        trap = move.to_nodes.set_trap(A_COUNTING_COMMIT)
    retry = move.caught(trap)
    move.commit(first)
    first.cut()
    retry.resume()


def commit_after_the_retry(move):
    first = move.catch_commit()
    with move.interrupted(first):
        trap = move.to_nodes.set_trap(A_COUNTING_COMMIT)
    retry = move.caught(trap)
    trap = move.to_nodes.set_trap(A_COUNTING_COMMIT)
    retry.resume()
    following = move.caught(trap)
    move.commit(first)
    first.cut()
    following.resume()


def fall_silent(move):
    """The tool has to give the connection up by itself."""
    first = move.catch_commit()
    first.mute()
    retry = move.catch_commit()
    move.commit(first)
    first.cut()
    retry.resume()


def kill_the_tool_within_a_database(move):
    """It resumes at a write that no `SELECT` precedes."""
    word = f"halfway-{move.draw.getrandbits(64)}"
    fetched = move.to_source.set_trap(after_words(f"{word}\r\n".encode()))
    replayed = move.to_nodes.set_trap(before_commit(word.encode()))
    with connect(move.source.port, move.draw.choice(DATABASES[1:])) as client:
        # They arrive in one packet, so no other write comes between them.
        call_all(client, [f"SET split {word}", "INCR splits"])
    link = move.caught(replayed)
    link.mute()
    move.commit(link)
    move.kill_tool()
    link.cut()
    move.caught(fetched).cut()
    move.start_tool()


def kill_the_tool_at_any_time(move):
    move.pass_time(move.draw.uniform(0, 0.5))
    move.kill_tool()
    move.pass_time(move.draw.uniform(0, 1))
    move.start_tool()


def cut_the_source_off(move):
    """The stream most often breaks within a command."""
    move.caught(move.to_source.set_trap(after_bytes(move.draw.randrange(1, 3000))))
    with move.to_source.down():
        move.pass_time(move.draw.uniform(0, 1.5))


def kill_a_node_in_a_commit(move):
    move.catch_commit().resume()
    with move.node_killed():
        move.catch_commit().resume()


def kill_a_node_while_locks_run_out(move):
    """New leaders hold locks whose time is over, and whose renewals are in the spool."""
    with move.to_nodes.down(), move.node_killed():
        move.pass_time(LOCK_MS / 1000 + 0.5)


FAULTS = [
    lose_a_reply,
    commit_before_the_retry,
    commit_after_the_retry,
    kill_the_tool_within_a_database,
    kill_the_tool_at_any_time,
    cut_the_source_off,
    kill_a_node_in_a_commit,
    kill_a_node_while_locks_run_out,
]


def suffer(move, seconds):
    """Each fault happens once, and then random ones do for so many seconds."""

    def inflict(fault):
        move.say(fault.__name__)
        fault(move)
        # The next fault hits a tool that has recovered.
        move.catch_commit().resume()
        move.check_closed()

    for fault in move.draw.sample(FAULTS, len(FAULTS)):
        inflict(fault)
    # A generator of its own, so that the number of these faults does not change the cut-over.
    draw, move.draw = move.draw, random.Random(move.draw.random())
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        inflict(move.draw.choice([*FAULTS, fall_silent]))
    move.draw = draw


def run_cutover(move, flags="", trap=None):
    """Returns the process when it has ended, or has reached the trap."""
    cutover = move.start(f"--cutover -o json {flags}", stdout=subprocess.PIPE)
    move.until("the cut-over ends", lambda: cutover.child.poll() is not None or trap and trap.link)
    return cutover


def require_success(cutover):
    if cutover.child.returncode != 0:
        raise WrongCopy(f"the cut-over has failed: {ending(cutover)}")
    return json.load(cutover.child.stdout)


def cut_over(move):
    move.until("the tool has caught up", lambda: "caught up" in move.tool.log.read_text())
    early = run_cutover(move)
    true(early.child.returncode == 1, f"the cut-over of a source that writes: {ending(early)}")
    move.check_closed()
    has_follower, compares_all = (move.draw.random() < 0.5 for _ in range(2))
    kills = move.draw.sample(range(len(CUTOVER_STEPS)), move.draw.randrange(3))
    move.say(f"cut over: {has_follower=}, {compares_all=}")
    if not has_follower:
        move.kill_tool()
    # The locks must last until they are compared.
    move.writers.lock_ms = HOUR_MS
    move.until("the locks are renewed", lambda: move.writers.renewed_for_ms == HOUR_MS)
    call(move.redis, f"CLIENT PAUSE {HOUR_MS} WRITE")
    for jobs in move.queues.values():
        jobs.stop()
    follower, move.tool, flags = move.tool, None, "--compare-all" * compares_all
    for step in sorted(kills):
        trap = move.to_nodes.set_trap(after_words(*CUTOVER_STEPS[step]))
        cutover = run_cutover(move, flags, trap)
        move.to_nodes.remove_trap()
        if not trap.link:
            require_success(cutover)
            break
        move.say(f"the cut-over is killed at step {step}")
        cutover.kill()
        trap.link.cut()
    result = require_success(run_cutover(move, flags))
    move.say(result)
    # The tool mends what differs, which would hide a fault of the replay.
    if result["copied"]:
        logs = "".join(it.read_text() for it in sorted(move.folder.glob("tool-*.log")))
        raise WrongCopy(f"keys were copied: {[it for it in logs.splitlines() if 'copying' in it]}")
    true(result["resumed"] or result["compared"] > 0, f"the cut-over reports {result}")
    if follower:
        move.until("the follower ends", lambda: follower.child.poll() is not None)
        true(follower.child.returncode == 0, f"the follower has ended with {ending(follower)}")


def compare(move):
    # The writes that the pause has held up are dropped. After it, the source lets keys expire.
    move.writers.may_end = True

    def have_ended():
        call(move.redis, "CLIENT KILL TYPE normal")
        return move.writers.have_ended()

    move.until("the writers end", have_ended)
    call(move.redis, "CLIENT UNPAUSE")
    source = settled(move, move.source.port, RENUMBERED)
    copy = settled(move, move.draw.choice(move.cluster.servers).port)
    found = list(differences(source, copy))
    for (database, key), tally in move.writers.tallies.items():
        stored = copy.values.get((RENUMBERED.get(database, database), key), {}).get("value")
        if stored != b"%d" % tally:
            found.append(f"{key} of database {database} is {stored}, but {tally} was acknowledged")
    if found:
        (move.folder / "differences.txt").write_text("\n".join(found) + "\n")
        raise WrongCopy(f"{len(found)} differences: {'; '.join(found[:3])}")
    move.say(f"{len(source.values)} keys are equal")
    return source


def settled(move, port, renumbered=None):
    """The contents, once all that has a short time to live has expired."""
    contents = None

    def is_settled():
        nonlocal contents
        contents = Contents(port, move.redis, renumbered)
        return not contents.expiring_within(600)

    wait_until(f"keys expire on port {port}", is_settled, PATIENCE, every=0.5)
    return contents


def finish_jobs(move, source):
    move.source.kill()
    for database, jobs in move.queues.items():
        jobs.note_dropped(source)
        true(len(jobs.dropped) <= 1, f"the source lacks the jobs {jobs.dropped} of {jobs.library}")
        true({0, 2} <= jobs.missing(), f"{jobs.library} has left no jobs for Coracle")
        move.say(f"{jobs.library} has done {len(jobs.done())} jobs, and left {len(jobs.missing())}")
        port = move.draw.choice(move.cluster.servers).port
        jobs.start_on_coracle(port, RENUMBERED.get(database, database))
    for jobs in move.queues.values():
        move.until(f"{jobs.library} finishes all jobs", lambda jobs=jobs: not jobs.missing())
    move.say("all jobs are done")


def move_in(folder, options):
    with contextlib.ExitStack() as stack:
        move = Move(stack, folder, options.server, options.seed)
        begin(move)
        suffer(move, options.seconds)
        cut_over(move)
        finish_jobs(move, compare(move))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--seed", type=int, default=1)
    add("--server", default="redis-server", help="the program of the source")
    add("--seconds", type=float, default=0, help="of random faults, after each has happened once")
    add("--planted-bug", choices=PLANTED_BUGS, help="must be found; needs a build with failpoints")
    options = parser.parse_args()
    bug = options.planted_bug
    os.environ["PLANTED_BUG"] = bug or ""

    @case(f"seed {options.seed} from {options.server}" + f" finds {bug}" * bool(bug))
    def _():
        if not shutil.which(options.server):
            raise Skip("the server is not installed, see step environment")
        folder = Path(tempfile.mkdtemp(prefix="coracle-moving-"))
        print(f"logs and data are in {folder}", flush=True)
        if bug:
            print(raises(WrongCopy, lambda: move_in(folder, options)), flush=True)
        else:
            move_in(folder, options)
        shutil.rmtree(folder)

    run("moving")


if __name__ == "__main__":
    main()
