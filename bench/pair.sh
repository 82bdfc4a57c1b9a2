# Two clusters that stay up and take turns under short loads. Sourced after cluster.sh, by a script
# that names them in `pair`, says what they are in `pair_words`, and has `set_up NAME` set what differs.

base_data=$data base_port=$port
declare -A pids_of=()

# Makes the cluster named $1 the current one.
use() {
  set_up "$1"
  data=$base_data-$1 port=$base_port
  [ "$1" != "${pair[1]}" ] || port=$((base_port + 30))
  read -ra pids <<<"${pids_of[$1]:-}"
}

finish_all() {
  local member
  for member in "${!pids_of[@]}"; do use "$member" && finish; done
  pids_of=()
}

begin() {
  use "$1"
  configure
  trap finish_all EXIT
  for ((i = 1; i <= nodes; i++)); do launch "$i"; done
  pids_of[$1]=${pids[*]}
  until_led
}

# compare TITLE FLAGS…
compare() {
  local title=$1 member round
  shift
  for member in "${pair[@]}"; do
    if [ -z "${pids_of[$member]:-}" ]; then
      begin "$member"
      load --preload --warmup 0 --seconds "${FILL:-16}" --connections 16 --pipeline 16
    fi
    : >"$base_data-$member/results"
  done
  for ((round = 0; round < 2 * ${ROUNDS:-10}; round++)); do
    use "${pair[(round + 1) / 2 % 2]}"
    short_load "$@" >>"$data/results"
  done
  ratios "$title" "$pair_words" "$base_data-${pair[0]}/results" "$base_data-${pair[1]}/results"
}

# The same for a load of goals.sh.
compare_named() {
  case $1 in
    closed) compare "writes, 256 in flight" --connections 16 --pipeline 16 ;;
    single) compare "writes, 50 connections x 1" --connections 50 --pipeline 1 ;;
    reads) compare "reads, 256 in flight" --read-ratio 1 --connections 16 --pipeline 16 ;;
    open) compare "writes, 20,000/s" --rate 20000 --connections 16 --pipeline 64 ;;
  esac
}
