#!/usr/bin/env bash
# The same durable writes on NATS JetStream and on Coracle. all.sh describes method and settings.
#
#   bench/compare/nats.sh [SECONDS]        measured seconds per run, 15 by default

SYSTEMS=nats exec "$(dirname "$0")/all.sh" "$@"
