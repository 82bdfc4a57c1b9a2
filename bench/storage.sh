#!/usr/bin/env bash
# What the storage costs: its rows of docs/benchmarks.md.
#
#   cargo build --profile dist -p coracle -p coracle-loadgen --bins
#   bench/storage.sh                   all of them, about ten minutes
#   bench/storage.sh tails             only these; see `runs` below for the names
#
# recycled  bytes that the disk wrote per byte that clients wrote, by the counters of the disk that
#           holds DATA, once segments are used again and hold no value in use
# half      the same with HALF=500000 keys, 2 GB of values in use: at full speed, and at 10,000
#           writes/s, at which the log is no longer than it is meant to be
# tails     20,000 writes/s in open loop, in turn without checkpoints and emptying of segments, with
#           both as they are by default, and with both four times as often; medians of ROUNDS=5
# away      a node is killed, comes back after AWAY=60 seconds of 20,000 writes/s, and catches up
#           while the load goes on
# lost      the disk of a node is lost with LOST=1 GiB of values in use, and it is built anew beside
#           RATE=5000 writes/s
# holed     the same after holes in its log that are too long to be mended: nobody says anything
# large     one node with LARGE=20 GiB: its memory, reads of random keys, its restart
#
# BIN, DATA and PORT as for bench/goals.sh; SECONDS_EACH=30 is the length of one load (tails: a third
# of it). Run it on an idle machine: everything that is written to the disk meanwhile counts.
set -eu
cd "$(dirname "$0")/.."

each=${SECONDS_EACH:-30}
away=${AWAY:-60}
large=${LARGE:-20}
rounds=${ROUNDS:-5}
half=${HALF:-500000}
lost=${LOST:-1}
rate=${RATE:-5000}
runs=(recycled half tails away lost holed large)
. bench/cluster.sh

# Bytes that the disk under DATA has written since it was switched on.
disk_bytes() {
  local device
  device=$(stat -c %d "$data")
  awk '{ printf "%.0f\n", $7 * 512 }' "/sys/dev/block/$((device >> 8)):$((device & 255))/stat"
}

# amplification TITLE FLAGS…: a load, and what the disk wrote for it.
amplification() {
  local title=$1 before after
  shift
  sync -f "$data"
  before=$(disk_bytes)
  load --warmup 0 --seconds "$each" --connections 16 "$@"
  sync -f "$data"
  after=$(disk_bytes)
  awk -v title="$title" -v disk=$((after - before)) -v writes="$(value writes any)" \
    -v p99="$(value p99_ms)" -v nodes="$nodes" -v s="$each" 'BEGIN {
      printf "%-40s %.3f bytes written per byte and replica, %d writes/s, P99 %.1f ms\n",
        title, disk / (writes * 4096 * nodes), writes / s, p99
    }'
}

log_mib() { echo $(($(ask 1 coracle_log_bytes INFO) >> 20)); }
median() {
  printf '%s\n' "$@" | sort -g |
    awk '{ n[NR] = $1 } END { print (n[int((NR + 1) / 2)] + n[int(NR / 2) + 1]) / 2 }'
}

# tail_of CONFIGURATION: P99 of an open loop on a new cluster, once its log is as long as it gets; also
# in $p99. After a load at full speed there is much to be emptied: ten seconds do not count.
tail_of() {
  local moved
  more=$1 keys=120000
  start
  load --preload --warmup 0 --seconds 15 --connections 16 --pipeline 16
  load --warmup 0 --seconds 10 --rate 20000 --connections 16 --pipeline 64
  moved=$(ask 1 coracle_log_moved_bytes INFO)
  load --warmup 0 --seconds $((each / 3)) --rate 20000 --connections 16 --pipeline 64
  moved=$((($(ask 1 coracle_log_moved_bytes INFO) - moved) >> 20))
  printf '  P50 %.2f ms, P99 %.2f ms, P99.9 %.2f ms, %d MiB moved, log %d MiB\n' "$(value p50_ms)" \
    "$(value p99_ms)" "$(value p99_9_ms)" "$moved" "$(log_mib)"
  p99=$(value p99_ms)
  more='' keys=''
  finish
}

applied() { ask "$1" master_repl_offset INFO; }
seconds_since() { awk -v a="$1" -v b="$(date +%s.%N)" 'BEGIN { printf "%.1f", b - a }'; }
resident() { awk '/VmRSS/ { printf "%.0f MiB", $2 / 1024 }' "/proc/${pids[1]}/status"; }

run() {
  case $1 in
    recycled)
      keys=20000 start
      load --preload --warmup 0 --seconds 40 --connections 16 --pipeline 16
      keys=20000 amplification "20,000 keys, segments are used again" --pipeline 16
      ;;
    half)
      more=$'[checkpoint]\nbytes = "64MiB"\n[wal]\nsegment_size = "32MiB"\nmax_size = "1GiB"' start
      keys=$half load --preload --warmup 0 --seconds 90 --connections 16 --pipeline 16
      keys=$half amplification "$half keys, log $(log_mib) MiB" --pipeline 16
      keys=$half load --warmup 0 --seconds 60 --rate 10000 --connections 16
      keys=$half amplification "10,000 writes/s, log $(log_mib) MiB" --rate 10000
      ;;
    tails)
      local round p99 name names=(without default often)
      local -A settings=(
        [without]=$'[checkpoint]\nbytes = "1000GiB"\nperiod = 86400\n[wal]\nmax_size = "1000GiB"'
        [default]=''
        [often]=$'[checkpoint]\nbytes = "64MiB"\n[wal]\nsegment_size = "32MiB"\nmax_size = "1GiB"'
      )
      local -A all=()
      for ((round = 1; round <= rounds; round++)); do
        for name in "${names[@]}"; do
          printf '%-8s' "$name"
          tail_of "${settings[$name]}"
          all[$name]+=" $p99"
        done
      done
      for name in "${names[@]}"; do
        # shellcheck disable=SC2086
        printf '%-8s  P99 %.2f ms, median of %d\n' "$name" "$(median ${all[$name]})" "$rounds"
      done
      ;;
    away)
      start
      load --preload --warmup 0 --seconds 10 --connections 16 --pipeline 16
      kill -9 "${pids[3]}"; wait "${pids[3]}" 2>/dev/null || true
      # Its groups elect others: that is not what is measured here.
      sleep 3
      (load --warmup 0 --seconds $((away + 40)) --rate 20000 --connections 16 --pipeline 64) &
      local loader=$! began goal
      sleep "$away"
      began=$(date +%s.%N)
      launch 3
      until goal=$(applied 1) && [ "$(applied 3)" -ge "$goal" ]; do
        [ "${SECONDS}" -lt 600 ] || die "not caught up"
        sleep 0.1
      done
      echo "away for $away s at 20,000 writes/s: caught up after $(seconds_since "$began") s"
      wait "$loader"
      printf '%-40s P50 %.2f ms, P99 %.2f ms, %s errors\n' "the load meanwhile" "$(value p50_ms)" \
        "$(value p99_ms)" "$(value error_count any)"
      ;;
    lost | holed)
      local disk='' loader began file
      keys=$((lost << 18)) start
      keys=$((lost << 18)) load --preload --warmup 0 --seconds 1 --connections 16 --pipeline 16
      kill -9 "${pids[3]}"; wait "${pids[3]}" 2>/dev/null || true
      if [ "$1" = lost ]; then
        disk=$(awk -F'"' '$2 == "disk" { print $4 }' "$data/node-3/starts.json")
        rm -rf "$data/node-3"
      else
        for file in $(ls "$data"/node-3/core-0/*.seg | tail -n 4); do
          dd if=/dev/zero of="$file" bs=1M seek=16 count=3 conv=notrunc status=none
        done
      fi
      # Its groups elect others: that is not what is measured here.
      sleep 3
      (keys=$((lost << 18)) load --warmup 0 --seconds "$each" --rate "$rate" --connections 16) &
      loader=$!
      sleep 2
      began=$(date +%s.%N)
      if [ -n "$disk" ]; then CORACLE_REPLACES_DISK=$disk launch 3; else launch 3; fi
      until grep -q 'all replicas are built anew' "$data/node-3.log"; do
        [ "$SECONDS" -lt 1200 ] || die "node 3 is not built anew"
        sleep 0.1
      done
      echo "$1, $lost GiB in use: the node votes again after $(seconds_since "$began") s"
      wait "$loader"
      printf '%-40s P50 %.2f ms, P99 %.2f ms, %s errors\n' "the load meanwhile, $rate writes/s" \
        "$(value p50_ms)" "$(value p99_ms)" "$(value error_count any)"
      ;;
    large)
      nodes=1 more_top='maxmemory = "960MiB"'
      keys=$((large << 18)) start
      SECONDS=0
      keys=$((large << 18)) load --preload --warmup 0 --seconds 1 --connections 16 --pipeline 16
      echo "$large GiB in $((large << 18)) keys written in $SECONDS s: $(resident) of memory"
      keys=$((large << 18)) load --warmup 2 --seconds "$each" --read-ratio 1 --connections 16 --pipeline 16
      printf '%-40s %.0f reads/s, P50 %.2f ms, P99 %.2f ms; %s of memory\n' "reads of random keys" \
        "$(value answers_per_second any)" "$(value p50_ms)" "$(value p99_ms)" "$(resident)"
      kill -9 "${pids[1]}"; wait "${pids[1]}" 2>/dev/null || true
      sync; echo 3 >/proc/sys/vm/drop_caches || echo "not root: what the system caches stays"
      local began
      began=$(date +%s.%N)
      launch 1
      until [ "$(ask 1 coracle_groups_with_preferred_leader CLUSTER INFO)" -eq 8 ]; do sleep 0.05; done
      echo "killed and started again: all groups led after $(seconds_since "$began") s, $(resident)"
      nodes=3 more_top=
      ;;
  esac
  finish
}

choose "$@"
headline
for name in "${chosen[@]}"; do run "$name"; done
