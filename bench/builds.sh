#!/usr/bin/env bash
# This build against another one: a cluster of each takes turns under the loads of goals.sh.
#
#   OLD=DIR bench/builds.sh             everything, about four minutes; DIR has the other `coracle`
#   OLD=DIR bench/builds.sh single      only this; see `runs` below for the names
#
# ROUNDS=10 short loads on each cluster; medians are printed. BIN, DATA, PORT (60 are used) and
# LEADERS are as in goals.sh.
set -eu
cd "$(dirname "$0")/.."

runs=(closed single reads open)
. bench/cluster.sh
. bench/pair.sh

pair=(old new) pair_words="before; now"
set_up() { if [ "$1" = old ]; then server=$OLD/coracle; else server=$coracle; fi; }

[ -x "${OLD:-}/coracle" ] || die "set OLD to the directory that has the other build of coracle"
choose "$@"
headline
for name in "${chosen[@]}"; do compare_named "$name"; done
