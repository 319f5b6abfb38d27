#!/bin/sh
# Tests the playbooks on small clusters (`make test-ansible`): with tepui_join, with plugins, and from the previous release. Needs root and `make dist`.
# Usage: [KEEP=1] [CONSUL=PROGRAM] tests/deploy/playbooks.sh [join] [plugins] [previous]     (default: all)
# TEPUI_RELEASES names prebuilt binaries of the previous release; see scripts/build-release.sh.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

[ $# -gt 0 ] || set -- join plugins previous
need_deb
need_test_hosts
for stage; do
    case $stage in
    join) ;;
    plugins) scripts/packages.sh conntrack containernetworking-plugins nftables rclone ;;
    previous)
        PREVIOUS_DEB=$(scripts/build-release.sh --deb)
        CONSUL=$(tests/deploy/consul.sh)
        ;;
    *) stop "unknown stage '$stage'; expected join, plugins or previous" ;;
    esac
done
need_program busybox busybox-static
scripts/test-image.sh
tools=$(scripts/deploy-tools.sh ansible)
export CONSUL PREVIOUS_DEB
PATH=$tools:$PATH
run_python tests/deploy/cluster/test_playbooks.py "$@"
