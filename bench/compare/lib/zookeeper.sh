# shellcheck shell=bash disable=SC2034,SC2154 # Variables are shared with all.sh.
# Three servers of ZooKeeper, with a node for every key and their JVMs warmed up.

find_zookeeper() {
  local root=$work/packages/zookeeper classpath=${ZOOKEEPER_CLASSPATH:-} jar version
  command -v java >/dev/null ||
    die "ZooKeeper needs java, which is not on the path; install default-jre-headless"
  if [ -z "$classpath" ]; then
    fetch "$root" "" libzookeeper-java libcommons-io-java libdropwizard-metrics-java \
      libslf4j-java libsnappy-java libnetty-java
    for jar in "$root"/usr/share/java/{zookeeper,zookeeper-jute,commons-io,metrics-core}.jar \
      "$root"/usr/share/java/{slf4j-api,slf4j-simple,snappy-java,netty-*}.jar; do
      classpath+=${classpath:+:}$jar
    done
  fi
  zookeeper_java=(java -cp "$classpath")
  version=$("${zookeeper_java[@]}" org.apache.zookeeper.version.VersionInfoMain |
    grep -oE '[0-9]+\.[0-9]+\.[0-9]+') ||
    die "java finds no ZooKeeper; set ZOOKEEPER_CLASSPATH to the jars of 3.6 or later"
  label="ZooKeeper ${version%%$'\n'*}"
}

# zookeeper_find_leader PORT…: succeeds once all of them serve.
zookeeper_find_leader() {
  local port
  leader=
  for port in "$@"; do
    case $(exec 9<>"/dev/tcp/127.0.0.1/$port" && printf srvr >&9 && timeout 5 cat <&9) in
      *"Mode: leader"*) leader=127.0.0.1:$port ;;
      *"Mode: follower"*) ;;
      *) return 1 ;;
    esac
  done
  [ -n "$leader" ]
}

start_zookeeper() {
  local ports i j
  mapfile -t ports < <("$compare" ports 9)
  for i in 0 1 2; do
    mkdir "$data/$i"
    echo $((i + 1)) >"$data/$i/myid"
    {
      printf '%s\n' "dataDir=$data/$i" "clientPort=${ports[i]}" clientPortAddress=127.0.0.1 \
        tickTime=2000 initLimit=10 syncLimit=5 forceSync=yes maxClientCnxns=0 \
        admin.enableServer=false 4lw.commands.whitelist=srvr
      for j in 0 1 2; do echo "server.$((j + 1))=127.0.0.1:${ports[3 + j]}:${ports[6 + j]}"; done
    } >"$data/$i.cfg"
    # Not by zkServer.sh, which opens a port for JMX. The heap is fixed and touched beforehand, so
    # that its growth is not measured.
    "${zookeeper_java[@]}" -Xms1g -Xmx1g -XX:+AlwaysPreTouch -XX:-UsePerfData \
      -Djava.net.preferIPv4Stack=true -Dzookeeper.jmx.log4j.disable=true \
      -Dorg.slf4j.simpleLogger.defaultLogLevel=warn \
      org.apache.zookeeper.server.quorum.QuorumPeerMain "$data/$i.cfg" \
      >"$work/zookeeper-$i.log" 2>&1 &
    pids+=($!)
  done
  until_true zookeeper zookeeper_find_leader "${ports[@]:0:3}"
  "$compare" zookeeper-keys "$leader" "$keys"
  # At full speed whatever load follows: a light one would take minutes to get the code compiled.
  [ "$jvm_warmup" -eq 0 ] ||
    "$compare" zookeeper "$leader" 16 16 "$jvm_warmup" 0 "$value_bytes" "$keys" 0 \
      "$work/zookeeper-warmup.json"
}
