#!/bin/sh
# Records the fixtures of a release in tests/releases/fixtures, and adds its flags, commands and metrics to
# tests/releases/surface.txt. Needs root and Docker.
# Usage: scripts/record-release.sh [COMMIT]     (default: the last line of tests/releases/releases.txt)
set -eu
cd "$(dirname "$0")/.."
. scripts/lib.sh
list=tests/releases/releases.txt
release=${1:-$(tail -n 1 "$list")}
grep -qx "$release" "$list" || stop "add $release to $list first"
previous=$(grep -x -B 1 "$release" "$list" | head -n 1)
binaries=$(scripts/build-release.sh "$release")
need_test_hosts
scripts/test-image.sh

if "$binaries/tepui" init --help >/dev/null 2>&1; then
    DEB=$(scripts/build-release.sh --deb "$release")
    export DEB
fi

boot_id=$(mktemp)
trap 'rm -f "$boot_id"' EXIT
echo 00000000-0000-0000-0000-000000000000 >"$boot_id"

# Runs record.py in private namespaces with a neutral host name and boot id, since both are stored.
record() {
    echo "==> recording $1"
    # shellcheck disable=SC2016 # The inner shell expands its own arguments.
    TMPDIR=/tmp PYTHONPATH=$PWD/tests unshare --mount --uts sh -euc '
        hostname localhost
        mount --bind "$0" /proc/sys/kernel/random/boot_id
        exec python3 tests/releases/record.py "$@"
    ' "$boot_id" "$@"
}

record "$release" "$binaries"
if [ "$previous" != "$release" ]; then
    older=$(scripts/build-release.sh "$previous")
    record "$release-upgraded-from-$previous" "$binaries" "$older"
fi
if [ "$release" = "$(tail -n 1 "$list")" ]; then
    python3 tests/releases/surface.py "$binaries" --update
fi
