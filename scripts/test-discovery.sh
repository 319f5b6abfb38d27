#!/bin/sh
# Runs the tests of service discovery that need Consul, keepalived or root, which `make test` leaves out.
# Consul comes from the variable CONSUL or from PATH, or else is installed into target/consul.
set -eu
cd "$(dirname "$0")/.."
cargo=${CARGO:-cargo}

prefix=$(realpath -m "${CARGO_TARGET_DIR:-target}/consul")
wanted=${CONSUL:-}
if [ -n "$wanted" ]; then
    CONSUL=$(command -v "$wanted") && [ -x "$CONSUL" ] || {
        echo "test-discovery: CONSUL is '$wanted', which is not a program; set it to the path of Consul, or unset it" >&2
        exit 1
    }
elif ! CONSUL=$(command -v consul); then
    CONSUL=$prefix/bin/consul
    if [ ! -x "$CONSUL" ]; then
        command -v micromamba >/dev/null 2>&1 || {
            echo "test-discovery: Consul is missing; add it to PATH, set CONSUL to its path, or install micromamba" >&2
            exit 1
        }
        echo "==> installing Consul into $prefix"
        micromamba create -y -p "$prefix" -c conda-forge consul
    fi
fi
# Each test runs in the directory of its crate.
CONSUL=$(realpath "$CONSUL")
export CONSUL

echo "==> building the binaries"
scripts/build-dev.sh
echo "==> testing"
$cargo test --workspace --no-fail-fast --test discovery_recordings --test virtual_ip --test real_consul "$@"
