#!/usr/bin/env bash
# Half of 1 GiB moves from three nodes to three new ones, all on this machine.
#
#   bench/move.sh            both runs, about four minutes
#   bench/move.sh speed      without other load, against the disk's sequential writes (dd)
#   bench/move.sh loaded     under RATE=2000 requests/s, half of them writes
#
# BIN, DATA and PORT are as in goals.sh.
set -eu
cd "$(dirname "$0")/.."

runs=(speed loaded)
groups=64 keys=262144 LEADERS=
. bench/cluster.sh

ctl() { "$coracle" ctl "$@" --endpoints "127.0.0.1:$((port + 1))"; }

now_ms() { date +%s%3N; }

prepare() {
  local i deadline
  start
  for i in 4 5 6; do
    cat >"$data/node-$i.toml" <<EOF
id = $i
cluster = "goals"
data_dir = "$(realpath "$data")/node-$i"
cores = [$(((i - 1) % $(nproc)))]
join = ["127.0.0.1:$((port + 1))"]
[[nodes]]
id = $i
host = "127.0.0.1"
port = $((port + i))
core_port = $((port + 10 + i))
peer_port = $((port + 20 + i))
$more
EOF
    launch "$i"
  done
  load --preload --warmup 0 --seconds 1 --connections 16 --pipeline 16
  deadline=$((SECONDS + 60))
  until ctl join 2=4,5,6 --plan >"$data/plan" 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || die "$(cat "$data/plan")"
    sleep 1
  done
  # Checkpoints and new segments follow the load.
  sleep 5
}

# Prints the milliseconds from the command to the end of the last move.
move() {
  local began
  began=$(now_ms)
  ctl join 2=4,5,6 --wait --timeout 600 >"$data/join" 2>&1 || die "$(cat "$data/join")"
  echo $(($(now_ms) - began))
}

# MiB/s of one writer that puts as much into a new file as the receivers get together.
disk_speed() {
  local began
  began=$(now_ms)
  dd if=/dev/zero of="$data/dd" bs=1M count=1536 oflag=direct conv=fdatasync status=none
  echo $((1536000 / ($(now_ms) - began)))
}

speed() {
  local disk took
  disk=$(disk_speed)
  took=$(move)
  echo "3 x 512 MiB in $took ms: $((1536000 / took)) MiB/s, $((153600000 / took / disk)) % of the disk's $disk MiB/s"
}

loaded() {
  local flags=(--rate "${RATE:-2000}" --read-ratio 0.5 --connections 16 --pipeline 16 --warmup 0)
  local took loader
  load "${flags[@]}" --seconds 20
  echo "without a move: P50 $(value p50_ms) ms, P99 $(value p99_ms) ms, $(value error_count any) errors"
  load "${flags[@]}" --seconds 600 &
  loader=$!
  took=$(move)
  # The load generator reports what it has measured until it is interrupted.
  kill -INT "$(tr -d ' ' <"/proc/$loader/task/$loader/children")"
  wait "$loader"
  echo "during a move of $took ms: P50 $(value p50_ms) ms, P99 $(value p99_ms) ms, $(value error_count any) errors"
}

choose "$@"
headline
for name in "${chosen[@]}"; do
  prepare
  "$name"
  finish
done
