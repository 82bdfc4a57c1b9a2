#!/usr/bin/env python3
"""The earlier name of `cargo xtask bench console`."""

import os
import sys

run = os.path.join(os.path.dirname(__file__), "../run.py")
os.execv(sys.executable, [sys.executable, run, "console", *sys.argv[1:]])
