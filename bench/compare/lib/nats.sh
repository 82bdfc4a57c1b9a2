# shellcheck shell=bash disable=SC2034,SC2154 # Variables are shared with all.sh.
# Three servers of NATS JetStream with one key-value bucket on files, replicated to all.

# `sync_interval: always` came with 2.10.0, but at first it left the Raft log out (nats-server's
# pull request 6041).
nats_version_min=2.10.23

find_nats() {
  # Not trixie: its 2.10 syncs the stream once per message, and is several times slower than 2.15.
  local version suite=${NATS_SUITE:-forky}
  if ! command -v nats-server >/dev/null; then
    fetch "$work/packages/nats-$suite" "$suite" nats-server
    PATH=$work/packages/nats-$suite/usr/sbin:$work/packages/nats-$suite/usr/bin:$PATH
  fi
  version=$(nats-server --version) || die "nats-server does not run; put one that does on the path"
  version=${version##* v}
  if [[ $version != [0-9]* ]] || ! printf '%s\n' "$nats_version_min" "$version" | sort -CV; then
    die "$(command -v nats-server) is version $version, which acknowledges writes before they are" \
      "synced; put $nats_version_min or later on the path, or none, so that one is fetched"
  fi
  label="NATS $version"
}

nats_find_leader() {
  local answer
  answer=$("$compare" nats-bucket "127.0.0.1:$1") || { echo "$answer"; return 1; }
  leader=127.0.0.1:${answer#port-}
}

launch_nats() {
  local ports i
  mapfile -t ports < <("$compare" ports 6)
  for i in 0 1 2; do
    cat >"$data/$i.conf" <<END
server_name: "port-${ports[i]}"
listen: "127.0.0.1:${ports[i]}"
jetstream { store_dir: "$data/$i", sync_interval: always }
cluster {
  name: compare
  listen: "127.0.0.1:${ports[3 + i]}"
  routes: [$(printf '"nats://127.0.0.1:%d",' "${ports[@]:3}")]
}
END
    nats-server --config "$data/$i.conf" >"$work/nats-$i.log" 2>&1 &
    pids+=($!)
  done
  nats_port=${ports[0]}
}

start_nats() {
  launch_nats
  if within 30 nats nats_find_leader "$nats_port"; then return 0; fi
  # A new cluster of 2.10 can get stuck at "no suitable peers for placement".
  say "NATS has no bucket after 30 s and is started afresh: $(cat "$work/nats-ready.log")"
  stop_all
  mkdir "$data"
  launch_nats
  until_true nats nats_find_leader "$nats_port"
}
