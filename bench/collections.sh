#!/usr/bin/env bash
# What collections cost: writes on one hot key against INCR, and memory against redis-server.
#
#   bench/collections.sh           everything, about ten minutes
#   bench/collections.sh zadd      only this; see `runs` below for the names
#
# Rates: 50 clients on three nodes. ROUNDS=3 loads of one second on the collection and on a counter,
# in turn; medians are printed. The collection starts with SMALL=100 elements, then with
# LARGE=10000000. Values have 16 bytes.
# Memory: how much the resident memory of one node grows, and that of REDIS=redis-server, with
# HASHES=1000000 hashes of ten fields, and with one sorted set of MEMBERS=1000000.
# Limits: commands at the limits of docs/limits.md, on one node with collections of LARGE elements.
# Each time includes that of `coracle cli`.
#
# BIN is the path of coracle, or its directory. DATA, PORT and LEADERS are as in goals.sh.
set -eu
cd "$(dirname "$0")/.."

runs=(hset lpush zadd memory limits)
short_seconds=1
value_size=16
. bench/cluster.sh
redis=${REDIS:-redis-server}

# Only the preload: the load that follows it is one read.
fill_flags=(--preload --connections 4 --warmup 0 --seconds 0.001 --rate 1 --read-ratio 1
  --timeout-ms 60000 --fail-on-error)

# against_incr COMMAND ELEMENTS
against_incr() {
  local keys=1 round hot=(--connections 50 --pipeline 1 --key-prefix "{hot}$2:" --fail-on-error)
  load "${fill_flags[@]}" --pipeline 4 --command "$1" --elements "$2" --key-prefix "{hot}$2:"
  for ((round = 0; round < 2 * ${ROUNDS:-3}; round++)); do
    if (((round + 1) / 2 % 2)); then
      short_load "${hot[@]}" --command "$1" --elements "$2" >>"$data/$1-$2"
    else
      short_load "${hot[@]}" --command incr >>"$data/incr-$2"
    fi
  done
  ratios "${1^^} on $2 elements" "of INCR; ${1^^}" "$data/incr-$2" "$data/$1-$2"
}

rates() {
  start
  against_incr "$1" "${SMALL:-100}"
  against_incr "$1" "${LARGE:-10000000}"
  finish
}

# resident_kib PID [VmHWM]: now, or at its peak.
resident_kib() { awk -v name="${2:-VmRSS}:" '$1 == name { print $2 }' "/proc/$1/status"; }

# growth PID PORT FLAGS…: prints the KiB by which a preload makes a server grow.
growth() {
  local pid=$1 endpoint=127.0.0.1:$2 before
  shift 2
  before=$(resident_kib "$pid")
  "${loadgen[@]}" --endpoints "$endpoint" --quiet --value-size 8 "${fill_flags[@]}" "$@" >"$data/load.txt" 2>&1 ||
    { cat "$data/load.txt" >&2; die "the load failed"; }
  # The allocator returns free buffers after about a second.
  sleep 2
  echo $(($(resident_kib "$pid") - before))
}

# against_redis TITLE FLAGS…
against_redis() {
  local title=$1 nodes=1 leaders=1 ours theirs
  shift
  start
  start_redis --appendonly no
  ours=$(growth "${pids[1]}" $((port + 1)) "$@")
  theirs=$(growth "${pids[0]}" "$port" "$@")
  awk -v title="$title" '{
    printf "%-27s %7.1f MiB in Redis; Coracle %.1f MiB: memory x %.2f\n", title, $2 / 1024, $1 / 1024, $1 / $2
  }' <<<"$ours $theirs"
  finish
}

memory() {
  local hashes=${HASHES:-1000000} members=${MEMBERS:-1000000}
  # A hash is one small request, so more of them must be in flight.
  against_redis "$hashes hashes" --command hset --keys "$hashes" --elements 10 --pipeline 128
  against_redis "sorted set of $members" --command zadd --keys 1 --elements "$members" --pipeline 4
}

# timed COMMAND…: prints its time, how far the resident memory rises, and the start of its reply.
timed() {
  local pid=${pids[1]} before began ended
  # Resets the peak.
  echo 5 >"/proc/$pid/clear_refs"
  before=$(resident_kib "$pid")
  began=$(date +%s%3N)
  "$coracle" cli --endpoints "127.0.0.1:$((port + 1))" "$@" >"$data/reply.txt" 2>&1 || true
  ended=$(date +%s%3N)
  printf '%-40s %5d ms %4d MiB  %.40s\n' "$*" $((ended - began)) \
    $((($(resident_kib "$pid" VmHWM) - before) / 1024)) "$(head -n 1 "$data/reply.txt")"
}

limits() {
  local nodes=1 leaders=1 keys=1 large=${LARGE:-10000000} list=key:0:l zset=key:0:z
  start
  load "${fill_flags[@]}" --pipeline 4 --command lpush --elements "$large"
  load "${fill_flags[@]}" --pipeline 4 --command zadd --elements "$large"
  timed LRANGE "$list" 0 399999
  timed LRANGE "$list" 0 -1
  timed LPOP "$list" 400000
  timed LREM "$list" 0 absent
  timed LTRIM "$list" 0 3899999
  timed LREM "$list" 0 absent
  timed ZRANGE "$zset" 0 399999
  timed ZRANDMEMBER "$zset" 400000
  timed ZREMRANGEBYRANK "$zset" 0 249999
  timed ZREMRANGEBYRANK "$zset" 0 250000
  timed ZUNIONSTORE result 1 "$zset"
  timed DEL "$zset"
  finish
}

choose "$@"
[[ " ${chosen[*]} " != *" memory "* ]] || command -v "$redis" >/dev/null || die "$redis is missing: set REDIS"
headline
for name in "${chosen[@]}"; do
  case $name in
    memory | limits) "$name" ;;
    *) rates "$name" ;;
  esac
done
