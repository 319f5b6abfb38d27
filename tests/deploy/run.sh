#!/bin/sh
# Follows docs/operate/deploy.md on bare test hosts (`make test-deploy`). Needs root and `make dist`.
# Usage: [KEEP=1] [CONSUL=PROGRAM] tests/deploy/run.sh [failover] [upgrade] [hosts] [spark]     (default: all stages)
set -eu
cd "$(dirname "$0")/../.."

stop() {
    echo "test-deploy: $*" >&2
    exit 1
}

[ $# -gt 0 ] || set -- failover upgrade hosts spark
[ "$(id -u)" = 0 ] || stop "the test hosts need root"
[ -f target/dist/SHA256SUMS ] || stop "target/dist has no packages; run: make dist"
for stage; do
    case $stage in
    failover | hosts) ;;
    upgrade)
        # The same build as the package's next revision.
        [ -n "$(find target/dist-next/SHA256SUMS -newer target/dist/SHA256SUMS 2>/dev/null)" ] ||
            BUILT=$(echo target/dist/tepui-*/bin) REVISION=2 scripts/package.sh target/dist-next
        ;;
    spark) PYSPARK=$(scripts/pyspark.sh)/pyspark-3.5.3 ;;
    *) stop "unknown stage '$stage'; expected failover, upgrade, hosts or spark" ;;
    esac
done

if [ -z "${CONSUL:-}" ] && ! CONSUL=$(command -v consul); then
    CONSUL=$PWD/target/consul/bin/consul
    [ -x "$CONSUL" ] || micromamba create -qy -p "$PWD/target/consul" -c conda-forge consul ||
        stop "Consul is missing; add it to PATH, set CONSUL to its path, or install micromamba"
fi
command -v busybox >/dev/null 2>&1 || scripts/packages.sh busybox-static
scripts/test-image.sh
tests/deploy/hosts.sh image
tools=$(scripts/deploy-tools.sh ansible)
export CONSUL PYSPARK
PATH=$tools:$PATH exec python3 -B -u tests/deploy/cluster/test_guide.py "$@"
