#!/usr/bin/env python3
"""Lists and runs the benchmarks. `cargo xtask bench` calls this.

    run.py                  the list
    run.py --names          only the names
    run.py NAME [ARGS...]   runs one; --help shows its parts and options
    run.py --quick NAME     runs it for a moment, to check that it works; status 77: skipped

A benchmark is a module in suite/. It has a docstring, the names of its parts in PARTS, its options
as globals or in MORE_OPTIONS, and `main(parts)`.
"""

import argparse
import importlib
import io
import os
import platform
import signal
import sys
import time
from pathlib import Path
from types import ModuleType
from typing import Any, NoReturn

sys.dont_write_bytecode = True

from harness import launcher, programs  # noqa: E402
from harness.options import Missing, Option, Run  # noqa: E402

SKIPPED = 77
INTERRUPTED = 130
STOP_SIGNALS = [signal.SIGINT, signal.SIGTERM, signal.SIGHUP]
FILES = Path(__file__).with_name("suite").glob("[a-z]*.py")
NAMES = sorted(file.stem.replace("_", "-") for file in FILES)


def refuse(message: str, status: int) -> NoReturn:
    print(f"error: {message}", file=sys.stderr)
    sys.exit(status)


class Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        refuse(f"{message}; see `{self.prog} --help`", 2)


def load(name: str) -> ModuleType:
    return importlib.import_module("suite." + name.replace("-", "_"))


def parse(name: str, module: ModuleType, arguments: list[str]) -> list[str]:
    """Sets the options, and returns the parts to run."""
    known = list(module.PARTS)
    own = [it for it in vars(module).values() if isinstance(it, Option)]
    own += getattr(module, "MORE_OPTIONS", [])
    options: list[Option[Any]] = [*own, programs.BIN, launcher.DATA, launcher.PORT]
    parser = Parser(
        prog=f"cargo xtask bench {name}",
        description=module.__doc__,
        epilog="An option with a default is also a variable: --seconds-each is SECONDS_EACH.",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("parts", nargs="*", metavar="PART", help=f"run only these: {' '.join(known)}")
    for option in dict.fromkeys(options):
        add(f"--{option.name}", dest=option.name, help=f"{option.help} (default: {option.value!r})")
    add("--coracle", action="append", default=[], help="the build to measure, in place of --bin")
    given = vars(parser.parse_intermixed_args(arguments))
    for option in options:
        variable = os.environ.get(option.name.upper().replace("-", "_"))
        # An empty variable counts as unset, but an empty LEADERS means all nodes.
        variable = variable if variable or option.name == "leaders" else None
        text = variable if given[option.name] is None else given[option.name]
        try:
            if text is not None:
                option.value = option.parse(text)
            elif Run.is_quick:
                option.value = option.quick
        except ValueError as error:
            parser.error(f"--{option.name} cannot be {text!r}: {error}")
    programs.BUILDS.extend(given["coracle"])
    parts: list[str] = given["parts"]
    for part in set(parts) - set(known):
        parser.error(f"no part is called {part!r}; there are: {' '.join(known)}")
    return parts or known


def stop(*_: object) -> NoReturn:
    """Unwinds, so that servers end and folders are removed. A second signal must not disturb it."""
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    sys.exit(INTERRUPTED)


def run(name: str, arguments: list[str]) -> None:
    if name not in NAMES:
        refuse(f"no benchmark is called {name!r}; there are: {' '.join(NAMES)}", 2)
    module = load(name)
    parts = parse(name, module, arguments)
    for number in STOP_SIGNALS:
        # Under nohup, SIGHUP stays ignored.
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, stop)
    try:
        if getattr(module, "USES_CORACLE", True):
            built = time.gmtime(os.path.getmtime(programs.coracle()))
            print(f"# {programs.coracle()}, built {time.strftime('%FT%TZ', built)}")
        machine = f"{len(os.sched_getaffinity(0))} CPUs, Linux {platform.release()}"
        print(
            f"# {time.strftime('%FT%TZ', time.gmtime())}, {machine}, load {os.getloadavg()[0]:.2f}"
        )
        if Run.is_quick:
            print("# The quick mode cuts all sizes, so its figures mean nothing.")
        module.main(parts)
    except Missing as missing:
        if not Run.is_quick:
            refuse(str(missing), 1)
        print(missing)
        sys.exit(SKIPPED)
    if Run.is_quick and Run.skipped:
        print(f"{'; '.join(Run.skipped)} (no other part has failed)")
        sys.exit(SKIPPED)


def main() -> None:
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)
    match sys.argv[1:]:
        case []:
            for name in NAMES:
                print(f"{name:14}{(load(name).__doc__ or '').splitlines()[0]}")
            print("\n`cargo bench` measures single layers: raft, wal, net, engine.")
        case ["--names"]:
            print("\n".join(NAMES))
        case ["-h" | "--help"]:
            print(__doc__)
        case ["--quick", name, *arguments]:
            Run.is_quick = True
            run(name, arguments)
        case [name, *arguments]:
            run(name, arguments)


if __name__ == "__main__":
    main()
