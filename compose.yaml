# Three controllers and three data nodes on one machine (docs/operations/containers.md#compose).
#
#   docker compose up --build --wait
#   redis-cli -p 7001 set greeting hello
#   docker compose exec kv1 coracle ctl status
#
# Applications in this network fail over with the Sentinels kv1, kv2 and kv3 (docs/failover.md).
name: coracle

x-node: &node
  # The service ctrl1 builds it for all. No image of this name may come from a registry.
  image: coracle
  pull_policy: never
  configs: [{source: coracle, target: /etc/coracle.toml}]
  command: [node, --config, /etc/coracle.toml]
  security_opt: ["no-new-privileges=true"]
  cap_drop: [ALL]
  read_only: true
  restart: unless-stopped
  # A node hands over its leaderships and writes checkpoints before it ends.
  stop_grace_period: 30s
  healthcheck:
    test: [CMD, coracle, node, health]
    interval: 5s
    start_period: 60s

services:
  ctrl1:
    <<: *node
    build: .
    environment: [CORACLE_ID=1, CORACLE_REQUIREPASS, CORACLE_REPLACES_DISK]
    volumes: ["ctrl1:/data"]
  ctrl2:
    <<: *node
    environment: [CORACLE_ID=2, CORACLE_REQUIREPASS, CORACLE_REPLACES_DISK]
    volumes: ["ctrl2:/data"]
  ctrl3:
    <<: *node
    environment: [CORACLE_ID=3, CORACLE_REQUIREPASS, CORACLE_REPLACES_DISK]
    volumes: ["ctrl3:/data"]
  kv1:
    <<: *node
    environment: [CORACLE_ID=4, CORACLE_REQUIREPASS, CORACLE_REPLACES_DISK, CORACLE_REDELIVER, CORACLE_SENTINEL_PORT=26379]
    volumes: ["kv1:/data"]
    ports: ["127.0.0.1:7001:6379", "127.0.0.1:7301:7301"]
  kv2:
    <<: *node
    environment: [CORACLE_ID=5, CORACLE_REQUIREPASS, CORACLE_REPLACES_DISK, CORACLE_REDELIVER, CORACLE_SENTINEL_PORT=26379]
    volumes: ["kv2:/data"]
    ports: ["127.0.0.1:7002:6379", "127.0.0.1:7302:7301"]
  kv3:
    <<: *node
    environment: [CORACLE_ID=6, CORACLE_REQUIREPASS, CORACLE_REPLACES_DISK, CORACLE_REDELIVER, CORACLE_SENTINEL_PORT=26379]
    volumes: ["kv3:/data"]
    ports: ["127.0.0.1:7003:6379", "127.0.0.1:7303:7301"]

configs:
  coracle:
    file: container/coracle.toml

volumes:
  ctrl1:
  ctrl2:
  ctrl3:
  kv1:
  kv2:
  kv3:
