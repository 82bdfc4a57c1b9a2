#!/usr/bin/env bash
# What many shards cost: a cluster of 64 against one of 8, and 1,000 that are idle.
#
#   bench/shards.sh                 everything, about four minutes
#   bench/shards.sh reads idle      only these; see `runs` below for the names
#
# ROUNDS=10 short loads on each cluster, in turn; medians are printed. BIN, DATA, PORT (60 are used)
# and LEADERS are as in goals.sh.
set -eu
cd "$(dirname "$0")/.."

runs=(closed single reads idle)
. bench/cluster.sh
. bench/pair.sh

pair=(8 64) pair_words="with 8; with 64"
set_up() { groups=$1; }

# A whole interval between two comparisons of the replicas, with every node leading.
idle() {
  local before leaders=
  finish_all
  begin 1000
  sleep 5
  before=$(ticks)
  sleep 60
  awk -v ticks=$(($(ticks) - before)) 'BEGIN {
    printf "%-27s %.2f %% of one CPU per node\n", "1,000 idle shards", ticks / 60 / 3 }'
  finish_all
}

choose "$@"
headline
for name in "${chosen[@]}"; do
  if [ "$name" = idle ]; then idle; else compare_named "$name"; fi
done
