#!/bin/sh
# Runs a rolling upgrade from a release to the working tree. Needs root and Docker.
# Usage: scripts/test-upgrade.sh [COMMIT]     (default: the last line of tests/releases/releases.txt)
# TEPUI_BIN names a directory with the new binaries, if they are already built.
set -eu
cd "$(dirname "$0")/.."
[ "$(id -u)" = 0 ] || {
    echo "test-upgrade: agents need root to create cgroups; run it as root" >&2
    exit 1
}
for program in python3 openssl; do
    command -v "$program" >/dev/null || scripts/packages.sh "$program"
done
scripts/docker.sh --quiet
scripts/test-image.sh
old=$(scripts/build-release.sh "$@")
[ -n "${TEPUI_BIN:-}" ] || scripts/build-dev.sh
new=${TEPUI_BIN:-${CARGO_TARGET_DIR:-target}/debug}
python3 tests/releases/feature_gate.py "$new" "$old"
# Earlier releases have no scheduler, no ACLs or no teams.
if [ $# -eq 0 ]; then
    python3 tests/releases/access.py "$old" "$new"
    [ -x /usr/lib/cni/bridge ] || scripts/packages.sh containernetworking-plugins
    unshare --net sh -c 'ip link set lo up && exec "$@"' - python3 tests/releases/mixed_directory.py "$old" "$new"
fi
exec python3 tests/releases/rolling_upgrade.py "$old" "$new"
