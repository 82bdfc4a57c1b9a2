#!/usr/bin/env python3
"""The earlier name of `cargo xtask bench sizing`."""

import os
import sys

run = os.path.join(os.path.dirname(__file__), "../run.py")
os.execv(sys.executable, [sys.executable, run, "sizing", *sys.argv[1:]])
