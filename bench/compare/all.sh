#!/usr/bin/env bash
# The same durable writes on etcd, NATS JetStream, ZooKeeper and Coracle: three members each, on
# this machine, 4 KiB values, syncing to disk before every acknowledgement.
#
#   bench/compare/all.sh [SECONDS]        measured seconds per run, 15 by default
#
#   SYSTEMS          what Coracle is compared with; "etcd nats zookeeper"
#   LOADS            "closed-256 closed-50 closed-1 open-3000 open-20000"
#   ROUNDS           how often the systems take turns at each load, for medians; 1
#   WARMUP           seconds of each run that are not measured; 5
#   JVM_WARMUP       seconds of full load on ZooKeeper before that; 30
#   CORACLE_CLIENT   "compare", the client of all the others, or "loadgen"
#   BIN              directory with coracle and loadgen; they are built if it is not set
#   COMPARE          the program compare; it is built if this is not set
#   NATS_SUITE       the release of Debian that NATS is fetched from; forky
#
# Uses etcd, etcdctl, nats-server and java from the path, and ZooKeeper from ZOOKEEPER_CLASSPATH.
# Servers that are missing are fetched from Debian without being installed. Everything is below the
# target directory; relative paths count from the top of the repository.
#
# Each system is asked at its leader and starts every run with fresh data. In open loop, latency
# counts from the time at which a write was due. If a write failed, so does the script, at its end.
set -eu
cd "$(dirname "$0")/../.."

seconds=${1:-15}
warmup=${WARMUP:-5}
jvm_warmup=${JVM_WARMUP:-30}
rounds=${ROUNDS:-1}
coracle_client=${CORACLE_CLIENT:-compare}
all_systems="etcd nats zookeeper"
all_loads="closed-256 closed-50 closed-1 open-3000 open-20000"
read -ra rivals <<<"${SYSTEMS:-$all_systems}"
read -ra loads <<<"${LOADS:-$all_loads}"
value_bytes=4096
keys=10000
target=${CARGO_TARGET_DIR:-target}
[[ $target == /* ]] || target=$PWD/$target
bin=${BIN:-$target/dist}
compare=${COMPARE:-$target/dist/compare}
work=$target/compare
data=$work/data

# Connections, writes in flight on each, writes per second (0 is closed loop), title.
declare -A shapes=(
  [closed-256]="16 16 0 256 in flight (16 x 16), closed loop"
  [closed-50]="50 1 0 50 in flight (50 x 1), closed loop"
  [closed-1]="1 1 0 one client, one write at a time"
  [open-3000]="16 64 3000 3,000 writes/s, open loop (16 x 64)"
  [open-20000]="16 64 20000 20,000 writes/s, open loop (16 x 64)"
)
declare -A labels=()
# Title, label, file and CPU of every run.
results=()
failures=()

say() { printf '%s\n' "$*" >&2; }
die() { say "error: $*"; exit 1; }

# Every system has find_SYSTEM, which sets `label`, and start_SYSTEM, which sets `leader`.
label="" leader=""
for part in bench/compare/lib/*.sh; do
  # shellcheck source=/dev/null
  source "$part"
done

# one_of VARIABLE CHOICES WORD…
one_of() {
  local word
  for word in "${@:3}"; do
    [[ " $2 " == *" $word "* ]] || die "$1 names $word, which is unknown; there are: $2"
  done
}

check_settings() {
  [[ $seconds =~ ^[1-9][0-9]*$ ]] || die "SECONDS is $seconds; give a whole number from 1"
  [[ $rounds =~ ^[1-9][0-9]*$ ]] || die "ROUNDS is $rounds; give a whole number from 1"
  [[ $warmup =~ ^[0-9]+$ ]] || die "WARMUP is $warmup; give whole seconds"
  [[ $jvm_warmup =~ ^[0-9]+$ ]] || die "JVM_WARMUP is $jvm_warmup; give whole seconds"
  one_of SYSTEMS "$all_systems" "${rivals[@]}"
  one_of LOADS "$all_loads" "${loads[@]}"
  one_of CORACLE_CLIENT "compare loadgen" "$coracle_client"
}

build() {
  local program cargo=(cargo build --profile dist --locked)
  [ -n "${BIN:-}" ] || "${cargo[@]}" --package coracle --package coracle-loadgen
  [ -n "${COMPARE:-}" ] || "${cargo[@]}" --package coracle-bench --bin compare
  for program in "$bin/coracle" "$bin/loadgen" "$compare"; do
    [[ -f $program && -x $program ]] ||
      die "$program is no program; correct BIN and COMPARE, or unset them to have it built"
  done
}

# run LOAD SYSTEM ROUND
run() {
  local system=$2 base=$work/$1-$2 connections per_connection rate title open=()
  read -r connections per_connection rate title <<<"${shapes[$1]}"
  [ "$rounds" -eq 1 ] || base+=-$3
  say "== $title: $system, round $3 of $rounds"
  rm -rf "$data"
  mkdir "$data"
  # Otherwise this system's syncs would pay for the removal of the last one's files.
  sync -f "$data"
  "start_$system"
  if [ "$system" = coracle ] && [ "$coracle_client" = loadgen ]; then
    [ "$rate" -eq 0 ] || open=(--rate "$rate")
    measured "$base" "$bin/loadgen" --endpoints "$leader" --cluster \
      --connections "$connections" --pipeline "$per_connection" "${open[@]}" \
      --seconds "$seconds" --warmup "$warmup" --value-size "$value_bytes" --keys "$keys" \
      --read-ratio 0 --json "$base.json" >"$base.txt"
  else
    measured "$base" "$compare" "$system" "$leader" "$connections" "$per_connection" \
      "$seconds" "$warmup" "$value_bytes" "$keys" "$rate" "$base.json"
  fi
  stop_all
  results+=("$title" "${labels[$system]}" "$base.json" "$(cat "$base.cpu")")
  if grep -q '"error_count": [1-9]' "$base.json"; then failures+=("$base.json"); fi
}

report() {
  local i
  echo "$(date -u +%F), $(nproc) CPUs ($(awk -F': ' '/^model name/ { print $2; exit }' /proc/cpuinfo)), Linux $(uname -r)"
  echo "$value_bytes-byte values, $keys keys, $seconds s after $warmup s of warm-up," \
    "1 group in Coracle, loaded by $coracle_client"
  [ -z "${labels[zookeeper]:-}" ] || echo "$jvm_warmup s more of warm-up for ZooKeeper"
  [ "$rounds" -eq 1 ] || echo "medians of $rounds rounds; failed and dropped are sums"
  echo
  if [ "${#rivals[@]}" -gt 1 ] || [ "$rounds" -gt 1 ]; then
    "$compare" summary "${results[@]}"
    return
  fi
  # A pair of runs leaves room for the ratio of every figure.
  for ((i = 0; i < ${#results[@]}; i += 8)); do
    echo "${results[i]}"
    "$compare" table "${results[@]:i+1:3}" "${results[@]:i+5:3}" || return
    echo
  done
}

check_settings
mkdir -p "$work"
for system in "${rivals[@]}" coracle; do
  "find_$system"
  labels[$system]=$label
done
build
trap stop_all EXIT
trap 'exit 130' INT TERM
for load in "${loads[@]}"; do
  for ((round = 1; round <= rounds; round++)); do
    for system in "${rivals[@]}" coracle; do run "$load" "$system" "$round"; done
  done
done
report >"$work/result.txt" || die "a result is unusable; see the end of $work/result.txt"
cat "$work/result.txt"
say "raw results: $work"
[ "${#failures[@]}" -eq 0 ] ||
  die "writes were refused or left unanswered, so repeat these runs: ${failures[*]}"
