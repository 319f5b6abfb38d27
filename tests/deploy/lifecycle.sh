#!/bin/sh
# Tests the settings, the upgrade and the reset of hosts that have joined (`make test-host-lifecycle`). Needs root and `make dist`.
# Usage: [KEEP=1] [DEB=FILE] [OLD_DEB=FILE] tests/deploy/lifecycle.sh [STAGE...]     (default: all stages)
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

need_deb
need_test_hosts
command -v faketime >/dev/null || scripts/packages.sh faketime
# The last release whose masters pass no restart on to the hosts.
OLD_DEB=${OLD_DEB:-$(scripts/build-release.sh --deb bf230227)}
export OLD_DEB
run_python tests/deploy/cluster/test_lifecycle.py "$@"
