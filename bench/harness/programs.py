"""Finds, builds and runs programs."""

import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Any, TypeVar

from .options import Missing, Option, Run, fail

T = TypeVar("T")
Command = Sequence[object]

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target").resolve()
# Longest that one run of a program may take; filling a node with 20 GiB takes minutes.
RUN_SECONDS = 3600
STOP_SECONDS = 5

BIN = Option("bin", "", "the folder of coracle and loadgen, or coracle itself; built if not given")
REDIS = Option("redis", "redis-server", "the server of Redis or Valkey")
# The values of `--coracle`. The last one replaces BIN.
BUILDS: list[str] = []


def need(program: str | Path, advice: str = "install it") -> str:
    """The absolute path of a program."""
    if (found := shutil.which(program)) is None:
        raise Missing(f"{program} is missing: {advice}")
    return os.path.abspath(found)


def need_redis_tools() -> None:
    for program in ["redis-cli", "redis-benchmark"]:
        need(program, "install redis-tools")


def build(*arguments: str) -> Path:
    """Returns the folder of the programs. Without Cargo, an earlier build is used."""
    if shutil.which("cargo"):
        command = ["cargo", "build", "--profile", "dist", "--locked", "--target-dir", str(TARGET)]
        if subprocess.run([*command, *arguments], cwd=ROOT).returncode != 0:
            fail("the build has failed")
    return TARGET / "dist"


def coracle_in(path: str | Path) -> str:
    """`path` is a build of `coracle`, or its folder."""
    return need(Path(path, "coracle") if Path(path).is_dir() else path, "correct the path")


@cache
def coracle() -> str:
    given = BUILDS[-1] if BUILDS else BIN.value
    return coracle_in(given or build("-p", "coracle", "-p", "coracle-loadgen", "--bins"))


def loadgen() -> list[str]:
    beside = Path(coracle()).with_name("loadgen")
    return [str(beside)] if beside.is_file() else [coracle(), "load"]


def helper(name: str) -> str:
    """A program of the package `coracle-bench`. One beside a given `coracle` is not built again."""
    program = Path(coracle()).with_name(name)
    if not (BUILDS or BIN.value) or not (program.is_file() or Run.is_quick):
        program = build("-p", "coracle-bench", "--bin", name) / name
    return need(program, "build the programs of the package coracle-bench")


@contextmanager
def running(command: Command, **options: Any) -> Iterator[subprocess.Popen[bytes]]:
    """Stops the program at the end, and first with SIGTERM, so that it can stop its children."""
    process = subprocess.Popen([str(word) for word in command], **options)
    try:
        yield process
    finally:
        process.terminate()
        with suppress(subprocess.TimeoutExpired):
            process.wait(STOP_SECONDS)
        process.kill()
        process.wait()


PIPES: dict[str, Any] = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)


def finish(process: subprocess.Popen[bytes], stdin: bytes = b"") -> str:
    """Waits for a program that runs with `PIPES` and must succeed. Returns its output."""
    stdout, stderr = process.communicate(stdin, RUN_SECONDS)
    if process.returncode != 0:
        said = (stdout + stderr)[-2000:].decode(errors="replace")
        fail(f"{process.args!r} has ended with status {process.returncode}:\n{said}")
    return stdout.decode()


def output(command: Command, stdin: bytes = b"", **options: Any) -> str:
    with running(command, **PIPES, **options) as process:
        return finish(process, stdin)


def attempt(command: Command) -> str | None:
    """The output of a program that may fail, or None if it does."""
    with suppress(subprocess.TimeoutExpired), running(command, **PIPES) as process:
        stdout, _ = process.communicate(timeout=60)
        return stdout.decode() if process.returncode == 0 else None
    return None


def within(seconds: float, check: Callable[[], T | None], every: float = 0.1) -> T | None:
    """The first true result of `check`, or None. A server that does not answer is asked again."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with suppress(ConnectionError, TimeoutError):
            if result := check():
                return result
        time.sleep(every)
    return None
