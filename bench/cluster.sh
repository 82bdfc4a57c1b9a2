# Nodes on this machine and a load on them: what the scripts of this directory share. Sourced from the
# top of the repository. Needs bash, awk and coreutils.

target=${CARGO_TARGET_DIR:-target}
# The directory of coracle and loadgen.
bin=${BIN:-$target/dist}
if [ -z "${BIN:-}" ] && [ ! -x "$bin/coracle" ] && [ -x "$target/release/coracle" ]; then
  bin=$target/release
  echo "note: these are programs of the profile release; figures are taken with dist" >&2
fi
coracle=$bin/coracle
loadgen=("$bin/loadgen")
# BIN may also be the path of coracle, which then makes the load too.
if [ -f "$bin" ]; then
  coracle=$bin
  loadgen=("$bin" load)
fi
# Not there yet, and removed at the end.
data=${DATA:-$target/goals}
# The first of 30.
port=${PORT:-7400}

nodes=${nodes:-3}
groups=${groups:-8}
# Nodes that lead, all if it is empty. Here they share CPUs, so one does.
leaders=${LEADERS-1}
# More lines for the nodes' configuration files, tables last.
more=${more:-}
# Lines before the tables.
more_top=${more_top:-}
pids=()

die() { printf 'error: %s\n' "$*" >&2; exit 1; }

need_programs() {
  local program
  for program in "$coracle" "${loadgen[0]}"; do
    [ -x "$program" ] ||
      die "$program is missing: cargo build --profile dist -p coracle -p coracle-loadgen --bins"
  done
}

finish() {
  local running=()
  for i in "${!pids[@]}"; do running+=("${pids[$i]}"); done
  [ "${#running[@]}" -eq 0 ] || { kill "${running[@]}" 2>/dev/null; wait "${running[@]}" 2>/dev/null; } || true
  pids=()
  rm -rf "$data"
}

# INFO's or CLUSTER INFO's number NAME of node $1, 0 if there is none.
ask() {
  local node=$1 name=$2 line value=0
  shift 2
  while IFS= read -r line; do
    case $line in "$name":*) value=${line#*:} ;; esac
  done < <("$coracle" cli --endpoints "127.0.0.1:$((port + node))" "$@" 2>/dev/null | tr -d '\r')
  echo "$value"
}

# Writes the configuration of all nodes.
configure() {
  local i j cpus
  cpus=$(nproc)
  [ ! -e "$data" ] || die "$data is there already: remove it, or set DATA"
  mkdir -p "$data"
  trap finish EXIT
  trap 'exit 130' INT TERM
  for ((i = 1; i <= nodes; i++)); do
    {
      printf 'id = %d\ncluster = "goals"\ndata_dir = "%s/node-%d"\n' "$i" "$(realpath "$data")" "$i"
      printf 'cores = [%d]\nshards = 1024\ngroups = %d\nraft.leaders = [%s]\n%s\n' \
        $(((i - 1) % cpus)) "$groups" "$leaders" "$more_top"
      for ((j = 1; j <= nodes; j++)); do
        printf '[[nodes]]\nid = %d\nhost = "127.0.0.1"\nport = %d\ncore_port = %d\npeer_port = %d\n' \
          "$j" $((port + j)) $((port + 10 + j)) $((port + 20 + j))
      done
      printf '%s\n' "$more"
    } >"$data/node-$i.toml"
  done
}

launch() {
  "${server:-$coracle}" node --config "$data/node-$1.toml" >>"$data/node-$1.log" 2>&1 &
  pids[$1]=$!
}

# Waits until every node sees every group led where it should be.
until_led() {
  local i ready deadline=$((SECONDS + 30))
  while :; do
    ready=0
    for ((i = 1; i <= nodes; i++)); do
      [ "$(ask "$i" coracle_groups_with_preferred_leader CLUSTER INFO)" -ne "$groups" ] || ready=$((ready + 1))
    done
    [ "$ready" -lt "$nodes" ] || break
    [ "$SECONDS" -lt "$deadline" ] || { tail -n 5 "$data"/*.log >&2; die "not ready after 30 s"; }
    sleep 0.2
  done
}

start() {
  local i
  configure
  for ((i = 1; i <= nodes; i++)); do launch "$i"; done
  until_led
}

# start_redis FLAGS…: the program in `redis`, as node 0.
start_redis() {
  local deadline=$((SECONDS + 10))
  "${redis:?}" --bind 127.0.0.1 --port "$port" --dir "$data" --save '' "$@" >"$data/redis.log" &
  pids[0]=$!
  until [ "$(ask 0 process_id INFO)" = "${pids[0]}" ]; do
    [ "$SECONDS" -lt "$deadline" ] || { cat "$data/redis.log" >&2; die "Redis is not ready after 10 s"; }
    sleep 0.1
  done
}

# Ticks of 10 ms that the nodes have used so far.
ticks() {
  local pid sum=0
  for pid in "${pids[@]}"; do
    sum=$((sum + $(awk '{ print $14 + $15 }' "/proc/$pid/stat")))
  done
  echo "$sum"
}

leader_changes() {
  local i count=()
  for ((i = 1; i <= nodes; i++)); do count+=("$(ask "$i" coracle_leader_changes INFO)"); done
  echo "${count[@]}"
}

# load FLAGS…: 4 KiB values, 20,000 keys if the flags say nothing else.
load() {
  local i endpoints=
  for ((i = 1; i <= nodes; i++)); do endpoints+=,127.0.0.1:$((port + 10 + i)); done
  "${loadgen[@]}" --endpoints "${endpoints#,}" --cluster --value-size "${value_size:-4096}" --keys "${keys:-20000}" \
    --quiet --json "$data/load.json" "$@" >"$data/load.txt" 2>&1 ||
    { cat "$data/load.txt" >&2; die "the load failed"; }
}

# The first value of "NAME" after "latency" in the last load's result, or anywhere with a second
# argument.
value() {
  awk -v name="\"$1\":" -v on="${2:-}" '
    /"latency":/ { on = 1 }
    on && $1 == name { gsub(",", "", $2); print $2; exit }' "$data/load.json"
}

# short_load FLAGS…: prints requests per second, and nanoseconds of CPU for each.
short_load() {
  local before
  before=$(ticks)
  load --warmup 0 --seconds "${short_seconds:-2}" "$@"
  echo "$(value answers_per_second any)" \
    $((($(ticks) - before) * 10000000 / ($(value reads any) + $(value writes any))))
}

# The median of column $1 of file $2.
column_median() {
  cut -d' ' -f"$1" "$2" | sort -g | awk '{ v[NR] = $1 } END { print (v[int((NR + 1) / 2)] + v[int(NR / 2) + 1]) / 2 }'
}

# ratios TITLE WORDS BASE OTHER: compares two files of short loads.
ratios() {
  awk -v title="$1" -v words="$2" '{
    printf "%-27s %7d/s %5.1f us %s: rate x %.2f, CPU x %.2f\n", title, $1, $2 / 1000, words, $3 / $1, $4 / $2
  }' <<<"$(column_median 1 "$3") $(column_median 2 "$3") $(column_median 1 "$4") $(column_median 2 "$4")"
}

headline() {
  echo "# $(date -u +%FT%TZ), $(nproc) CPUs, Linux $(uname -r), load $(cut -d' ' -f1-3 /proc/loadavg)"
  echo "# coracle built $(date -u -r "$coracle" +%FT%TZ)"
}

# Those of `runs` that were asked for, all if none was; each is run by `run NAME`.
choose() {
  local name
  chosen=("$@")
  [ $# -gt 0 ] || chosen=("${runs[@]}")
  for name in "${chosen[@]}"; do
    [[ " ${runs[*]} " == *" $name "* ]] || die "no run is called $name; there are: ${runs[*]}"
  done
  need_programs
}
