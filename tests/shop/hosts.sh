#!/bin/sh
# Runs the shop on a virtual network of three test hosts without Docker. Needs root and `make dist`.
# Usage: [KEEP=1] [DEB=FILE] tests/shop/hosts.sh
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

need_deb
need_test_hosts
tests/shop/run.sh --images-only
run_python tests/deploy/cluster/test_shop_hosts.py "$(scripts/registry.sh)/docker-registry" "$target/shop/registry"
