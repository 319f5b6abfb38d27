#!/bin/sh
# Builds the images from the binaries of `make dist` (or those in FROM_DIR), and tests them on this host's Docker engine.
# Requires root. Arguments select tests, as for unittest.
set -eu
cd "$(dirname "$0")/../../.."
for unpacked in "${CARGO_TARGET_DIR:-target}"/dist/tepui-*-linux-*/; do :; done
FROM_DIR=${FROM_DIR:-${unpacked}bin} scripts/images.sh
scripts/compose.sh
scripts/zookeeper.sh --classpath >/dev/null
command -v openssl >/dev/null || scripts/packages.sh openssl
exec python3 -B tests/deploy/images/test_images.py -v "$@"
