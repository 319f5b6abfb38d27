#!/bin/sh
# Tests `tepui init`, `tepui join` and what follows on bare test hosts (`make test-init`). Needs root and `make dist`.
# Usage: [KEEP=1] [DEB=FILE] [MINUTES=10] tests/deploy/init.sh [STAGE...]     (default: all stages)
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

need_deb
need_test_hosts
run_python tests/deploy/cluster/test_init.py "$@"
