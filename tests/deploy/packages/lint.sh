#!/bin/sh
# Checks what `make install` lays out, without a build: the .proto files, the syntax of the systemd units, and an exposure
# of at most 3.0 for all units but the agent's.
set -eu
cd "$(dirname "$0")/../../.."
command -v systemd-analyze >/dev/null 2>&1 || scripts/packages.sh systemd
[ -x /bin/kill ] || scripts/packages.sh procps
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Any program will do, since nothing is started.
cp /bin/true "$work/tepui"
cp /bin/true "$work/tepui-shim"
BUILT=$work PREFIX=$work/prefix DESTDIR="" scripts/install.sh >/dev/null
tests/deploy/packages/protos.sh "$work/prefix"

# Unknown settings and bad values are only warnings.
if ! problems=$(systemd-analyze verify "$work"/prefix/lib/systemd/system/*.service 2>&1) || echo "$problems" | grep -q tepui; then
    echo "$problems" >&2
    exit 1
fi
for unit in "$work"/prefix/lib/systemd/system/*.service; do
    [ "${unit##*/}" != tepui-agent.service ] || continue
    systemd-analyze security --offline=true --threshold=30 "$unit" >"$work/rating" || {
        cat "$work/rating" >&2
        exit 1
    }
    grep -o 'tepui.*: [0-9.]*' "$work/rating" | tail -n 1
done
