#!/bin/sh
# Follows docs/start/shop.md under load, with real PostgreSQL, Redis, nginx and etcd, and then runs the shop without
# Docker. Requires root.
# With --images-only, it only leaves the data of a registry with the images in target/shop/registry.
# TEPUI_BIN names a directory with binaries that are already built. The logs stay in target/shop/logs.
# The test has its own Docker engine and its own network, PID and mount namespaces: it sees only loopback, and its
# processes and images end with it.
set -eu
cd "$(dirname "$0")/../.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")

[ "$(id -u)" = 0 ] || {
    echo "shop: run as root, which the namespaces require" >&2
    exit 1
}
scripts/setup.sh chaos
registry=$(scripts/registry.sh)
tests/shop/install.sh "$target/shop/programs"
if [ -z "${TEPUI_BIN:-}" ] && [ "${1:-}" != --images-only ]; then
    echo "==> building the binaries"
    scripts/build-dev.sh
fi
binaries=$(dirname "$(realpath -m "${TEPUI_BIN:-$target/debug}/tepui")")

rm -rf "$target/shop/logs" "$target/shop/registry"
mkdir "$target/shop/logs"
work=$(mktemp -d -t shop-XXXXXX)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
# The shell is PID 1, and reaps orphans. The empty /run hides this machine's Docker engine.
# shellcheck disable=SC2016 # The inner shell expands the variables.
env -i PATH="$binaries:$registry:$PATH" HOME="$work" TMPDIR="$work" LC_ALL=C.UTF-8 PYTHONPATH=tests \
    unshare --net --mount --pid --fork --kill-child --mount-proc sh -ec '
        ip link set lo up
        mkdir -p /var/backups
        for directory in /run /dev/shm /var/backups; do
            mount -t tmpfs tmpfs "$directory"
        done
        python3 -Bu tests/shop/test_shop.py "$@" || exit' sh "$work" "$target/shop/programs" "$target/shop/logs" "$@" </dev/null
