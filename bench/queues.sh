#!/usr/bin/env bash
# What job queues need, on the plain ports of three nodes: hot scripts, libraries against
# redis-server with `appendfsync always`, blocked and subscribed clients, and forwarded writes.
#
#   bench/queues.sh                  everything, about seven minutes
#   bench/queues.sh script wake      only these; see `runs` below for the names
#
# ROUNDS=3 turns of both sides of a ratio; medians are printed. The libraries are those that
# `cargo xtask test environment` installs, and Debian's ruby-sidekiq; PYTHON and NODE_PATH name
# others. REDIS=redis-server. IDLE=10000 clients. `forwarded` needs OLD, an earlier coracle or its
# directory. BIN is the path of coracle, or its directory. DATA and PORT (60 are used) are as in
# goals.sh. There are 64 shards, led by all nodes unless LEADERS names some.
set -eu
cd "$(dirname "$0")/.."

runs=(script overload celery sidekiq rq bullmq wake idle forwarded)
groups=64
LEADERS=${LEADERS-}
# shellcheck source=cluster.sh
. bench/cluster.sh
# shellcheck source=pair.sh
. bench/pair.sh

rounds=${ROUNDS:-3}
redis=${REDIS:-redis-server}
python=${PYTHON:-$target/venv/bin/python}
NODE_PATH=$(realpath -m "${NODE_PATH:-$target/node-clients/node_modules}")
export NODE_PATH PYTHONDONTWRITEBYTECODE=1
ports=($((port + 1)) $((port + 2)) $((port + 3)))

skipped() { printf '%-52s SKIPPED: %s\n' "$1" "$2"; }

# ratio TITLE UNIT BASE OTHER: compares the medians of two files of numbers.
ratio() {
  awk -v title="$1" -v unit="$2" '{
    printf "%-52s %9.2f against %9.2f %s: x %.2f\n", title, $2, $1, unit, $1 ? $2 / $1 : 0
  }' <<<"$(column_median 1 "$3") $(column_median 1 "$4")"
}

# in_turn TITLE UNIT BASE… -- OTHER…: both are commands of this script that print one number.
in_turn() {
  local title=$1 unit=$2 base=() round results=$data
  shift 2
  while [ "$1" != -- ]; do base+=("$1") && shift; done
  shift
  rm -f "$results/base" "$results/other"
  for ((round = 0; round < 2 * rounds; round++)); do
    if (((round + 1) / 2 % 2)); then "$@" >>"$results/other"; else "${base[@]}" >>"$results/base"; fi
  done
  ratio "$title" "$unit" "$results/base" "$results/other"
}

# plain_load ENDPOINTS SECONDS FLAGS…: prints the writes per second that have succeeded.
plain_load() {
  "${loadgen[@]}" --endpoints "$1" --warmup 1 --seconds "$2" --value-size 16 --quiet \
    --json "$data/load.json" "${@:3}" >"$data/load.txt" 2>&1 ||
    { cat "$data/load.txt" >&2; die "the load failed"; }
  awk -v seconds="$2" '{ print $1 / seconds }' <<<"$(value writes any)"
}

# hot COMMAND CLIENTS SECONDS
hot() {
  local endpoints
  endpoints=$(printf ',127.0.0.1:%d' "${ports[@]}")
  plain_load "${endpoints#,}" "$3" --command "$1" --connections "$2" --pipeline 1 --keys 1
}

overload() {
  local cpu
  in_turn "a script on one key: 600 clients, 50" /s hot eval 50 2 -- hot eval 600 5
  # The loops join the nodes in `pids`, so that they end with them.
  for ((cpu = 0; cpu < $(nproc); cpu++)); do
    bash -c 'while :; do :; done' &
    pids[100 + cpu]=$!
  done
  in_turn "the same beside a busy loop for each CPU" /s hot eval 50 2 -- hot eval 600 5
  for ((cpu = 0; cpu < $(nproc); cpu++)); do
    kill "${pids[100 + cpu]}"
    unset "pids[100 + cpu]"
  done
}

# job_rate LIBRARY PORT: from producer to result, with one worker process, or two for Celery.
job_rate() {
  "$coracle" cli --endpoints "127.0.0.1:$2" FLUSHALL >/dev/null
  "$python" tests/clients/queues.py "$1" "$2" 4 || die "the jobs of $1 failed on port $2"
}

# library NAME CHECK…: the command CHECK succeeds if the library is installed.
library() {
  local title="$1, ${QUEUE_IN_FLIGHT:-50} jobs in flight: Coracle, Redis"
  if ! command -v "$redis" >/dev/null; then
    skipped "$title" "$redis is missing: set REDIS"
  elif ! { command -v "$python" && "${@:2}"; } >/dev/null 2>&1; then
    skipped "$title" "it is not installed; see the top of this script"
  else
    [ -n "${pids[0]:-}" ] || start_redis --appendonly yes --appendfsync always
    in_turn "$title" jobs/s job_rate "$1" "$port" -- job_rate "$1" "${ports[0]}"
  fi
}

# Its worker does 50 jobs at once. While it has fewer and more are waiting, it takes them one by one,
# so only with a backlog do its scripts share commits.
bullmq() {
  library BullMQ test -d "$NODE_PATH/bullmq"
  QUEUE_IN_FLIGHT=500 library BullMQ test -d "$NODE_PATH/bullmq"
}

wake() {
  local times
  times=$(python3 bench/waiters.py wake "${ports[@]}") || die "the clients failed"
  ratio "from LPUSH to the reply of BLPOP, SET" ms <(echo "${times% *}") <(echo "${times#* }")
}

# cpu_of_nodes TITLE: percent of a CPU that each node uses in five seconds.
cpu_of_nodes() {
  local stats=("/proc/${pids[1]}/stat" "/proc/${pids[2]}/stat" "/proc/${pids[3]}/stat")
  { cat "${stats[@]}" && sleep 5 && cat "${stats[@]}"; } | awk -v title="$1" '
    NR <= 3 { before[$1] = $14 + $15; next }
    { shares = shares sprintf(" %5.1f", ($14 + $15 - before[$1]) / 5) }
    END { printf "%-52s%s %% of a CPU per node\n", title, shares }'
}

# idle_clients VERB NAMES
idle_clients() {
  local pid input
  coproc python3 bench/waiters.py idle "$1" "$idle_count" "$2" "${ports[@]}"
  pid=$! input=${COPROC[1]}
  read -r _ <&"${COPROC[0]}" || die "the clients failed"
  sleep 2
  cpu_of_nodes "$idle_count clients in $1, on $2 names"
  exec {input}>&-
  wait "$pid" || die "the clients failed"
}

idle() {
  local idle_count=${IDLE:-10000} verb
  cpu_of_nodes "no clients"
  for verb in BLPOP SUBSCRIBE; do
    idle_clients "$verb" 10
    idle_clients "$verb" "$idle_count"
  done
}

# For pair.sh. Node 1 leads all shards, so node 2 forwards every write.
pair=(old new) old=${OLD:-}
[ ! -d "$old" ] || old=$old/coracle
set_up() {
  leaders=1 server=$coracle
  [ "$1" = new ] || server=$old
}

# forwarded_rate CLUSTER FLAGS…
forwarded_rate() {
  use "$1"
  plain_load "127.0.0.1:$((port + 2))" 1 --fail-on-error --keys 20000 "${@:2}"
}

forwarded() {
  local rounds=$((2 * rounds)) flags
  if [ ! -x "$old" ]; then
    skipped "forwarded SET: this build, the earlier one" "set OLD to the earlier coracle"
    return
  fi
  begin old
  begin new
  for flags in "--connections 50 --pipeline 1" "--connections 16 --pipeline 16"; do
    # shellcheck disable=SC2086 # These are several words.
    in_turn "forwarded, ${flags//--/}: now, before" /s \
      forwarded_rate old $flags -- forwarded_rate new $flags
  done
}

choose "$@"
headline
ulimit -n "$(ulimit -Hn)"
[ "${chosen[*]}" = forwarded ] || start
for name in "${chosen[@]}"; do
  case $name in
    script) in_turn "50 clients on one key: a script with INCR, INCR" /s hot incr 50 2 -- hot eval 50 2 ;;
    celery) library Celery "$python" -c "import celery" ;;
    sidekiq) library Sidekiq command -v sidekiq ;;
    rq) library RQ "$python" -c "import rq" ;;
    bullmq | overload | wake | idle) "$name" ;;
  esac
done
# Last, because it has clusters of its own.
if [[ " ${chosen[*]} " == *" forwarded "* ]]; then
  [ "${#pids[@]}" -eq 0 ] || finish
  forwarded
fi
