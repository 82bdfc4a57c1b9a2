#!/usr/bin/env bash
# What commands on several keys, scripts and mixed pipelines cost beside plain ones, on plain ports.
# 64 shards, led by all nodes; values of a few bytes. Needs redis-benchmark and redis-cli.
#
#   bench/transactions.sh             everything, about two minutes
#   bench/transactions.sh latency     only this; see `runs` below for the names
#
# ROUNDS=9 turns of each command, through one node after the other; medians are printed. BIN, DATA
# and PORT are as in goals.sh.
set -eu
cd "$(dirname "$0")/.."

runs=(latency rate pipelines)
groups=64
LEADERS=${LEADERS-}
. bench/cluster.sh

key=k:__rand_int__
script="return redis.call('INCR', KEYS[1])"

# timed COLUMN CLIENTS REQUESTS COMMAND…: column 2 is the rate, 5 the P50 in milliseconds.
timed() {
  redis-benchmark -h 127.0.0.1 -p "$at" -c "$2" -n "$3" -r 1000000 --csv "${@:4}" 2>"$data/errors" |
    awk -F'","' -v column="$1" 'NR == 2 { print $column; found = 1 } END { exit !found }' ||
    { cat "$data/errors" >&2; die "the load failed"; }
}
one() { timed 5 1 300 "$@"; }
many() { timed 2 50 "${requests:-5000}" "$@"; }
hot() { requests=600 many "$@"; }

# piped VERB KEYS: milliseconds for 10,000 pairs of SET and VERB, on so many keys in turn.
piped() {
  local start
  awk -v verb="$1" -v keys="$2" 'BEGIN {
    for (i = 0; i < 10000; i++)
      printf "SET p:%d v\r\n%s p:%d%s\r\n", i % keys, verb, i % keys, verb == "SET" ? " w" : ""
  }' >"$data/pipeline"
  start=${EPOCHREALTIME/./}
  redis-cli -h 127.0.0.1 -p "$at" --pipe <"$data/pipeline" >"$data/errors" ||
    { tail -n 3 "$data/errors" >&2; die "the pipeline failed"; }
  echo $(((${EPOCHREALTIME/./} - start) / 1000))
}

# compare TITLE UNIT BASE… -- OTHER…: both are commands of this script that print one number.
compare() {
  local title=$1 unit=$2 base=() round
  shift 2
  while [ "$1" != -- ]; do base+=("$1") && shift; done
  shift
  : >"$data/base" >"$data/other"
  for ((round = 0; round < ${ROUNDS:-9}; round++)); do
    at=$((port + 1 + round % nodes))
    "${base[@]}" >>"$data/base"
    "$@" >>"$data/other"
  done
  awk -v title="$title" -v unit="$unit" '{
    printf "%-48s %8.2f against %8.2f %s: x %.2f\n", title, $2, $1, unit, $2 / $1
  }' <<<"$(column_median 1 "$data/base") $(column_median 1 "$data/other")"
}

choose "$@"
command -v redis-benchmark redis-cli >/dev/null || die "install redis-tools"
headline
start
for name in "${chosen[@]}"; do
  case $name in
    latency)
      compare "one client: MSET on two shards, SET" ms one SET $key v -- one MSET $key v $key v
      compare "one client: MGET on two shards, GET" ms one GET $key -- one MGET $key $key
      compare "one client: a script with INCR, INCR" ms one INCR n:$key -- one EVAL "$script" 1 n:$key
      ;;
    rate)
      compare "50 clients: MSET on two shards, SET" /s many SET $key v -- many MSET $key v $key v
      compare "50 clients: a script with INCR, INCR" /s many INCR n:$key -- many EVAL "$script" 1 n:$key
      compare "the same, all on one key" /s many INCR hot -- hot EVAL "$script" 1 hot
      ;;
    pipelines)
      compare "SET and GET in turn, only SET: one key" ms piped SET 1 -- piped GET 1
      compare "the same, a key for each pair" ms piped SET 10000 -- piped GET 10000
      ;;
  esac
done
