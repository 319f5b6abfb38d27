#!/bin/sh
# Runs the tests of service discovery that need Consul, keepalived or root, which `make test` leaves out.
set -eu
cd "$(dirname "$0")/.."
cargo=${CARGO:-cargo}

CONSUL=$(scripts/consul.sh)
export CONSUL

echo "==> building the binaries"
scripts/build-dev.sh
echo "==> testing"
$cargo test --workspace --no-fail-fast --test discovery_recordings --test virtual_ip --test real_consul "$@"
