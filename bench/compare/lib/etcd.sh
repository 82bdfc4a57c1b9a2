# shellcheck shell=bash disable=SC2034,SC2154 # Variables are shared with all.sh.
# Three members of etcd, which syncs by default. It is asked by gRPC, the way that suits it best.

find_etcd() {
  if ! command -v etcd >/dev/null || ! command -v etcdctl >/dev/null; then
    fetch "$work/packages/etcd" "" etcd-server etcd-client
    PATH=$work/packages/etcd/usr/bin:$PATH
  fi
  label="etcd $(etcd --version | awk '/^etcd Version/ { print $3 }')"
}

start_etcd() {
  local ports i name cluster="" endpoints
  mapfile -t ports < <("$compare" ports 6)
  for i in 0 1 2; do cluster+="${cluster:+,}m$i=http://127.0.0.1:${ports[3 + i]}"; done
  for i in 0 1 2; do
    name=m$i
    etcd --name "$name" --data-dir "$data/$name" \
      --listen-client-urls "http://127.0.0.1:${ports[i]}" \
      --advertise-client-urls "http://127.0.0.1:${ports[i]}" \
      --listen-peer-urls "http://127.0.0.1:${ports[3 + i]}" \
      --initial-advertise-peer-urls "http://127.0.0.1:${ports[3 + i]}" \
      --initial-cluster "$cluster" --quota-backend-bytes $((16 << 30)) \
      --log-level error >"$work/etcd-$i.log" 2>&1 &
    pids+=($!)
  done
  export ETCDCTL_API=3
  endpoints=127.0.0.1:${ports[0]},127.0.0.1:${ports[1]},127.0.0.1:${ports[2]}
  until_true etcd etcdctl --endpoints "$endpoints" endpoint health
  # Columns: endpoint, id, version, size, is leader, …
  leader=$(etcdctl --endpoints "$endpoints" endpoint status | awk -F', ' '$5 == "true" { print $1 }')
  [ -n "$leader" ] || die "etcd has no leader; see $work/etcd-*.log"
}
