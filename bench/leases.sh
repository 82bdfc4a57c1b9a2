#!/usr/bin/env bash
# What lease reads gain: three nodes with raft.lease_reads against three without, with 64 shards.
#
#   bench/leases.sh             everything, about four minutes
#   bench/leases.sh one         only this; see `runs` below for the names
#
# ROUNDS=5 clusters of each kind, in turn, with one short load each; medians are printed. BIN, DATA,
# PORT and LEADERS are as in goals.sh.
set -eu
cd "$(dirname "$0")/.."

runs=(one single closed)
groups=64
keys=2000
. bench/cluster.sh

# compare TITLE FLAGS…
compare() {
  local title=$1 round kind with=$data.with without=$data.without
  shift
  mkdir -p "$(dirname "$data")"
  : >"$with" >"$without"
  for ((round = 0; round < 2 * ${ROUNDS:-5}; round++)); do
    if (((round + 1) / 2 % 2)); then
      kind=$with more_top="raft.lease_reads = true"
    else
      kind=$without more_top=
    fi
    start
    load --preload --warmup 0 --seconds 0.5 --read-ratio 1
    echo "$(short_load --read-ratio 1 "$@") $(value p50_ms) $(value p99_ms)" >>"$kind"
    finish
  done
  ratios "$title" "without; with leases" "$without" "$with"
  printf '%-27s P50 %.3f ms without, %.3f with; P99 %.3f ms without, %.3f with\n' "" \
    "$(column_median 3 "$without")" "$(column_median 3 "$with")" \
    "$(column_median 4 "$without")" "$(column_median 4 "$with")"
  rm "$with" "$without"
}

choose "$@"
headline
for name in "${chosen[@]}"; do
  case $name in
    one) compare "reads, one client" --connections 1 --pipeline 1 ;;
    single) compare "reads, 50 connections x 1" --connections 50 --pipeline 1 ;;
    closed) compare "reads, 256 in flight" --connections 16 --pipeline 16 ;;
  esac
done
