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

CONSUL=$(tests/deploy/consul.sh)
command -v busybox >/dev/null 2>&1 || scripts/packages.sh busybox-static
scripts/test-image.sh
tests/deploy/hosts.sh image
tools=$(scripts/deploy-tools.sh ansible)
export CONSUL PYSPARK
PATH=$tools:$PATH exec python3 -B -u tests/deploy/cluster/test_guide.py "$@"
