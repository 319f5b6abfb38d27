#!/bin/sh
# Tests the playbooks on small clusters (`make test-ansible`): with tepui_join, with plugins, and from the previous release. Needs root and `make dist`.
# Usage: [KEEP=1] [CONSUL=PROGRAM] [OLD_BIN=DIRECTORY] tests/deploy/playbooks.sh [join] [plugins] [previous]     (default: all)
# OLD_BIN has the binaries of the last release in tests/releases/releases.txt, if they are already built.
set -eu
cd "$(dirname "$0")/../.."

stop() {
    echo "test-ansible: $*" >&2
    exit 1
}

# Puts the previous release's source into $PREVIOUS, and packs its binaries with its own scripts and units.
pack_previous() {
    release=$(tail -n 1 tests/releases/releases.txt)
    PREVIOUS=$PWD/target/releases/$release.source
    [ ! -f "$PREVIOUS/target/dist/SHA256SUMS" ] || return 0
    binaries=${OLD_BIN:-$(scripts/build-release.sh)}
    mkdir -p "$PREVIOUS/target/jvm"
    git archive "$release" | tar -x -m -C "$PREVIOUS"
    # Nothing here loads the JVM driver, so it is not built.
    touch "$PREVIOUS/target/jvm/tepui-mesos-driver.jar"
    BUILT=$binaries CARGO_TARGET_DIR=target "$PREVIOUS/scripts/package.sh"
}

[ $# -gt 0 ] || set -- join plugins previous
[ "$(id -u)" = 0 ] || stop "the test hosts need root"
[ -f target/dist/SHA256SUMS ] || stop "target/dist has no packages; run: make dist"
for stage; do
    case $stage in
    join) ;;
    plugins) scripts/packages.sh containernetworking-plugins rclone ;;
    previous)
        pack_previous
        CONSUL=$(tests/deploy/consul.sh)
        ;;
    *) stop "unknown stage '$stage'; expected join, plugins or previous" ;;
    esac
done
command -v busybox >/dev/null 2>&1 || scripts/packages.sh busybox-static
scripts/test-image.sh
tests/deploy/hosts.sh image
tools=$(scripts/deploy-tools.sh ansible)
export CONSUL PREVIOUS
PATH=$tools:$PATH exec python3 -B -u tests/deploy/cluster/test_playbooks.py "$@"
