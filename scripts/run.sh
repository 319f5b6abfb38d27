#!/bin/sh
# Starts a cluster on 127.0.0.1 with a first workload: in Docker containers and as processes when
# an engine answers or can be started, as processes alone otherwise.
set -eu
cd "$(dirname "$0")/.."
if ! scripts/docker.sh; then
    # Without options, agents run images themselves if they can.
    set --
elif scripts/test-image.sh; then
    set -- --demo-image=tepui-test:1
else
    set -- --containerizers=process
fi
exec "${CARGO_TARGET_DIR:-target}/quick/tepui" local --demo "$@"
