#!/usr/bin/env bash
# What sessions cost: writes in KV.ONCE against plain ones, on one cluster of 64 shards.
#
#   bench/sessions.sh           everything, about six minutes
#   bench/sessions.sh small     only this; see `runs` below for the names
#
# ROUNDS=10 short loads of each kind, in turn; medians are printed. BIN, DATA, PORT and LEADERS are
# as in goals.sh.
set -eu
cd "$(dirname "$0")/.."

runs=(closed single small)
groups=64
# Each load opens new sessions, and their first write to a bucket costs more than later ones.
short_seconds=5
. bench/cluster.sh

# compare TITLE FLAGS…
compare() {
  local title=$1 round
  shift
  start
  load --preload --warmup 0 --seconds "${FILL:-8}" "$@"
  for ((round = 0; round < 2 * ${ROUNDS:-10}; round++)); do
    if (((round + 1) / 2 % 2)); then
      short_load --sessions "$@" >>"$data/with"
    else
      short_load "$@" >>"$data/without"
    fi
  done
  ratios "$title" "without; with sessions" "$data/without" "$data/with"
  finish
}

choose "$@"
headline
for name in "${chosen[@]}"; do
  case $name in
    closed) compare "writes, 256 in flight" --connections 16 --pipeline 16 ;;
    single) compare "writes, 50 connections x 1" --connections 50 --pipeline 1 ;;
    small) value_size=16 compare "16 bytes, 256 in flight" --connections 16 --pipeline 16 ;;
  esac
done
