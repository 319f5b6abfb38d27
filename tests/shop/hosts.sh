#!/bin/sh
# Runs the shop on a virtual network of three test hosts without Docker. Needs root and `make dist`.
# Usage: [KEEP=1] [DEB=FILE] tests/shop/hosts.sh
set -eu
cd "$(dirname "$0")/../.."
if [ -z "${DEB:-}" ] && [ ! -f target/dist/SHA256SUMS ]; then
    echo "test-shop-hosts: target/dist has no packages; run: make dist" >&2
    exit 1
fi
DEB=${DEB:-target/dist/$(sed -n 's/^[0-9a-f]*  \(.*\.deb\)$/\1/p' target/dist/SHA256SUMS)}
export DEB
tests/shop/run.sh --images-only
tests/deploy/hosts.sh image
exec python3 -B -u tests/deploy/cluster/test_shop_hosts.py "$(scripts/registry.sh)/docker-registry" "${CARGO_TARGET_DIR:-target}/shop/registry"
