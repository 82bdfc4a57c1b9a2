# shellcheck shell=bash disable=SC2154 # all.sh sets the variables.
# Waits for servers, measures them and stops them.

pids=()

# The data is thrown away, so an orderly shutdown would only take time.
stop_all() {
  if [ "${#pids[@]}" -gt 0 ]; then
    { kill -KILL "${pids[@]}" || true; wait "${pids[@]}" || true; } 2>/dev/null
  fi
  pids=()
  rm -rf "$data"
}

# within SECONDS SYSTEM COMMAND…: whether it succeeds in that time.
within() {
  local deadline=$((SECONDS + $1))
  until "${@:3}" >"$work/$2-ready.log" 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || return 1
    sleep 0.2
  done
}

# until_true SYSTEM COMMAND…: ends the script if it does not succeed soon.
until_true() {
  if within 60 "$@"; then return 0; fi
  tail -n 5 "$work/$1"-*.log >&2 || true
  die "$1 is not ready after 60 s; see $work/$1-*.log"
}

# CPU ticks (1/100 s) that the servers have used so far.
cpu_ticks() {
  local pid sum=0 ticks
  for pid in "${pids[@]}"; do
    ticks=$(awk '{ print $14 + $15 }' "/proc/$pid/stat")
    sum=$((sum + ticks))
  done
  echo "$sum"
}

# measured FILE COMMAND…: runs it; writes the servers' CPU seconds per second to FILE.cpu.
measured() {
  local file=$1 before after start end
  shift
  before=$(cpu_ticks) start=$(date +%s.%N)
  "$@"
  after=$(cpu_ticks) end=$(date +%s.%N)
  awk -v t="$((after - before))" -v s="$start" -v e="$end" 'BEGIN { print t / 100 / (e - s) }' \
    >"$file.cpu"
}
