#!/bin/sh
# The earlier name of `cargo xtask bench systems --systems zookeeper`.
SYSTEMS=zookeeper exec "$(dirname "$0")/all.sh" "$@"
