#!/bin/sh
# The earlier name of `cargo xtask bench systems --systems nats`.
SYSTEMS=nats exec "$(dirname "$0")/all.sh" "$@"
