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
base_data=$data base_port=$port
declare -A pids_of=()

# Makes the cluster with $1 shards the current one.
use() {
  groups=$1 data=$base_data-$1 port=$((base_port + ($1 == 64 ? 30 : 0)))
  read -ra pids <<<"${pids_of[$1]:-}"
}

finish_all() {
  local count
  for count in "${!pids_of[@]}"; do use "$count" && finish; done
  pids_of=()
}

begin() {
  use "$1"
  configure
  trap finish_all EXIT
  for i in 1 2 3; do launch "$i"; done
  pids_of[$1]=${pids[*]}
  until_led
}

# compare TITLE FLAGS…
compare() {
  local title=$1 count round
  shift
  for count in 8 64; do
    if [ -z "${pids_of[$count]:-}" ]; then
      begin "$count"
      load --preload --warmup 0 --seconds "${FILL:-16}" --connections 16 --pipeline 16
    fi
    : >"$base_data-$count/results"
  done
  for ((round = 0; round < 2 * ${ROUNDS:-10}; round++)); do
    use $(((round + 1) / 2 % 2 ? 64 : 8))
    short_load "$@" >>"$data/results"
  done
  ratios "$title" "with 8; with 64" "$base_data"-{8,64}/results
}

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
  case $name in
    closed) compare "writes, 256 in flight" --connections 16 --pipeline 16 ;;
    single) compare "writes, 50 connections x 1" --connections 50 --pipeline 1 ;;
    reads) compare "reads, 256 in flight" --read-ratio 1 --connections 16 --pipeline 16 ;;
    idle) idle ;;
  esac
done
