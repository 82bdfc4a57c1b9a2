"""The options of a benchmark, and the quick mode, which only checks that it works."""

import time
from typing import Generic, NoReturn, TypeVar

T = TypeVar("T")
Value = TypeVar("Value", int, float, str)


class Run:
    """The state of this run of `run.py`."""

    is_quick = False
    # The reasons why parts were left out.
    skipped: list[str] = []


class Missing(Exception):
    """A program or library that the benchmark needs is not installed."""


class Option(Generic[Value]):
    """The flag `--some-name` and the variable `SOME_NAME`, for each module that has it as a global.

    `quick` replaces the default in the quick mode. A number must not be below `least`.
    """

    def __init__(
        self, name: str, default: Value, help: str, quick: Value | None = None, least: float = 1
    ) -> None:
        self.name, self.help, self.least = name, help, least
        self.value: Value = default
        self.quick: Value = default if quick is None else quick

    def parse(self, text: str) -> Value:
        value = type(self.value)(text)
        if not isinstance(value, str) and value < self.least:
            raise ValueError(f"it must be at least {self.least}")
        return value


def rounds(default: int) -> Option[int]:
    return Option("rounds", default, "turns of each side of a comparison", quick=1)


def leaders(default: str) -> Option[str]:
    return Option("leaders", default, "the nodes that lead, such as 1,2; all if it is empty")


def size(full: T, quick: T) -> T:
    return quick if Run.is_quick else full


def pause(seconds: float) -> None:
    time.sleep(size(seconds, min(seconds, 0.1)))


def skip(reason: str) -> None:
    """Leaves out one part of a benchmark, and says so."""
    print(f"SKIPPED: {reason}")
    Run.skipped.append(reason)


def fail(message: str) -> NoReturn:
    raise SystemExit(f"error: {message}")
