#!/usr/bin/env bash
# How close a durable write comes to the disk, and where the rest of its time goes.
#
#   bench/latency.sh            everything, about two minutes
#   bench/latency.sh one 3000   only these; see `runs` below for the names
#
# Each round runs fio with as many writers as nodes, and then each load. ROUNDS=5 rounds of
# SECONDS_EACH=3 seconds; medians are printed. BIN, DATA, PORT and LEADERS are as in goals.sh.
# Needs fio. With shorter loads the stages still show samples of the load before.
set -eu
cd "$(dirname "$0")/.."

runs=(one 1000 3000 10000)
stages=(write_batch write_disk write_replicas write_apply write_reply write_total wake_up)
each=${SECONDS_EACH:-3}
. bench/cluster.sh

# Prints P50 and P99 in microseconds. A write of 4 KiB and its headers take two blocks of the log.
disk_alone() {
  fio --name=limit --directory="$data" --size=32m --overwrite=1 --numjobs="$nodes" --rw=write \
    --bs=8k --direct=1 --sync=dsync --runtime="$each" --time_based --group_reporting \
    --percentile_list=50:99 --output-format=terse --terse-version=3 |
    awk -F';' '{ sub(/.*=/, "", $59); sub(/.*=/, "", $60); print $59, $60 }'
}

# Flushes that the device has completed; 0 for a file system without one.
flushes() {
  local device
  device=$(realpath "/sys/dev/block/$(stat -c '%Hd:%Ld' "$data")")
  # Only whole disks count them.
  [ ! -e "$device/partition" ] || device=$device/..
  awk '{ print $16 + 0 }' "$device/stat" 2>/dev/null || echo 0
}

# The median of stage $2 on node $1.
stage() {
  ask "$1" "coracle_usec_$2" INFO latencystats | sed 's/p50=//; s/,.*//'
}

# One line: P50, P99, both over fio's, flushes and CPU per write, the stages.
measure() {
  local flags=(--rate "$1" --connections 16 --pipeline 64) before name
  [ "$1" != one ] || flags=(--connections 1 --pipeline 1)
  before="$(flushes) $(ticks)"
  load --warmup 0 --seconds "$each" "${flags[@]}"
  echo "$before $(flushes) $(ticks) $(tail -n 1 "$data/fio")" |
    awk -v p50="$(value p50_ms)" -v p99="$(value p99_ms)" -v writes="$(value writes any)" '{
      printf "%f %f %f %f %f %f", p50, p99, 1000 * p50 / $5, 1000 * p99 / $6,
        ($3 - $1) / writes, 10000 * ($4 - $2) / writes }'
  for name in "${stages[@]}"; do printf ' %s' "$(stage 1 "$name")"; done
  echo " $(stage 2 log_write)"
}

# medians FILE FIRST LAST: of these columns.
medians() {
  local column
  for ((column = $2; column <= $3; column++)); do column_median "$column" "$1"; done
}

command -v fio >/dev/null || die "fio is missing: apt-get install fio"
choose "$@"
headline
start
load --preload --warmup 0 --seconds "${FILL:-16}" --connections 16 --pipeline 16
for ((round = 0; round < ${ROUNDS:-5}; round++)); do
  disk_alone >>"$data/fio"
  for name in "${chosen[@]}"; do measure "$name" >>"$data/$name"; done
done

printf '%-8s %8s %8s %9s %9s %13s %10s\n' load 'P50 ms' 'P99 ms' P50/fio P99/fio flushes/write CPU/write
medians "$data/fio" 1 2 | xargs | awk '{ printf "%-8s %8.2f %8.2f\n", "fio", $1 / 1000, $2 / 1000 }'
for name in "${chosen[@]}"; do
  medians "$data/$name" 1 6 | xargs printf '%-8s %8.2f %8.2f %9.2f %9.1f %13.2f %7.0f us\n' "$name"
done
echo
echo "# Medians of the stages on node 1, in microseconds; the last is a log write on node 2."
printf '%-8s %7s %7s %9s %7s %7s %7s %8s %9s\n' load batch disk replicas apply reply total wake-up follower
for name in "${chosen[@]}"; do
  medians "$data/$name" 7 14 | xargs printf '%-8s %7.0f %7.0f %9.0f %7.0f %7.0f %7.0f %8.0f %9.0f\n' "$name"
done
