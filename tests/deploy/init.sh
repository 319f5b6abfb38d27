#!/bin/sh
# Tests `tepui init`, `tepui join` and what follows on bare test hosts (`make test-init`). Needs root and `make dist`.
# Usage: [KEEP=1] [DEB=FILE] [MINUTES=10] tests/deploy/init.sh [STAGE...]     (default: all stages)
set -eu
cd "$(dirname "$0")/../.."

stop() {
    echo "test-init: $*" >&2
    exit 1
}

[ "$(id -u)" = 0 ] || stop "the test hosts need root"
[ -n "${DEB:-}" ] || [ -f target/dist/SHA256SUMS ] || stop "target/dist has no packages; run: make dist"
DEB=${DEB:-target/dist/$(sed -n 's/^[0-9a-f]*  \(.*\.deb\)$/\1/p' target/dist/SHA256SUMS)}
command -v busybox >/dev/null 2>&1 || scripts/packages.sh busybox-static
tests/deploy/hosts.sh image
export DEB
exec python3 -B -u tests/deploy/cluster/test_init.py "$@"
