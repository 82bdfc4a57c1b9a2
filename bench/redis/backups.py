#!/usr/bin/env python3
"""The earlier name of `cargo xtask bench backups`."""

import os
import sys

os.environ["BENCH_REFUSAL_STATUS"] = "2"
run = os.path.join(os.path.dirname(__file__), "../run.py")
os.execv(sys.executable, [sys.executable, run, "backups", *sys.argv[1:]])
