#!/bin/sh
# Follows docs/operate/deploy.md on bare test hosts (`make test-deploy`). Needs root and `make dist`.
# Usage: [KEEP=1] [CONSUL=PROGRAM] tests/deploy/run.sh [failover] [upgrade] [hosts] [spark]     (default: all stages)
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

[ $# -gt 0 ] || set -- failover upgrade hosts spark
need_deb
need_test_hosts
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
need_program busybox busybox-static
scripts/test-image.sh
tools=$(scripts/deploy-tools.sh ansible)
export CONSUL PYSPARK
PATH=$tools:$PATH
run_python tests/deploy/cluster/test_guide.py "$@"
