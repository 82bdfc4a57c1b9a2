#!/usr/bin/env bash
# The same durable writes on etcd and on Coracle. all.sh describes method and settings.
#
#   bench/compare/etcd.sh [SECONDS]        measured seconds per run, 15 by default

# The published figures of this script were taken with loadgen, and new ones should be comparable.
export CORACLE_CLIENT=${CORACLE_CLIENT:-loadgen}
SYSTEMS=etcd exec "$(dirname "$0")/all.sh" "$@"
