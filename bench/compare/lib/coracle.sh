# shellcheck shell=bash disable=SC2034,SC2154 # Variables are shared with all.sh.
# Three nodes of Coracle, with one core each. As in the others there is one group, so one leader.

find_coracle() {
  label=coracle
  # 0-2,5 -> 0 1 2 5
  mapfile -t cpus < <(awk '/^Cpus_allowed_list:/ {
    n = split($2, ranges, ",")
    for (i = 1; i <= n; i++) {
      split(ranges[i], ends, "-")
      for (c = ends[1]; c <= (ends[2] == "" ? ends[1] : ends[2]); c++) print c
    }
  }' /proc/self/status)
}

coracle_is_ready() {
  "$bin/coracle" cli --endpoints "127.0.0.1:$1" CLUSTER INFO |
    grep '^coracle_groups_with_preferred_leader:1'
}

start_coracle() {
  local ports i j
  mapfile -t ports < <("$compare" ports 9)
  for i in 0 1 2; do
    {
      printf 'id = %d\ncluster = "compare"\ndata_dir = "%s"\n' $((i + 1)) "$data/$i"
      printf 'cores = [%d]\nshards = 1024\ngroups = 1\nraft.leaders = [1]\n' "${cpus[i % ${#cpus[@]}]}"
      for j in 0 1 2; do
        printf '[[nodes]]\nid = %d\nhost = "127.0.0.1"\nport = %d\ncore_port = %d\npeer_port = %d\n' \
          $((j + 1)) "${ports[j]}" "${ports[3 + j]}" "${ports[6 + j]}"
      done
    } >"$data/node-$i.toml"
    "$bin/coracle" node --config "$data/node-$i.toml" \
      >"$work/coracle-$i.log" 2>&1 &
    pids+=($!)
  done
  for i in 0 1 2; do until_true coracle coracle_is_ready "${ports[i]}"; done
  leader=127.0.0.1:${ports[3]}
}
