#!/bin/sh
# The earlier name of `cargo xtask bench latency`.
cd "$(dirname "$0")/.." && BENCH_REFUSAL_STATUS=1 exec bench/run.py latency "$@"
