#!/usr/bin/env bash
# The same durable writes on ZooKeeper and on Coracle. all.sh describes method and settings.
#
#   bench/compare/zookeeper.sh [SECONDS]        measured seconds per run, 15 by default

SYSTEMS=zookeeper exec "$(dirname "$0")/all.sh" "$@"
