#!/bin/sh
# The earlier name of `cargo xtask bench systems --systems etcd --coracle-client loadgen`.
CORACLE_CLIENT=${CORACLE_CLIENT:-loadgen} SYSTEMS=etcd exec "$(dirname "$0")/all.sh" "$@"
