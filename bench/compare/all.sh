#!/bin/sh
# The earlier name of `cargo xtask bench systems`. Its argument is the length of a turn in seconds.
cd "$(dirname "$0")/../.." && BENCH_REFUSAL_STATUS=1 exec bench/run.py systems --seconds-each "${1:-15}"
