#!/bin/sh
# Runs unmodified third-party clients against real clusters: `run.sh [libmesos|singularity|toil|mesos-go]...` (default: all).
# Requires root. The clients are installed into target/clients.
# TEPUI_BIN names a directory with binaries that are already built. KEEP=1 keeps each test's logs.
# Each stage has its own network, PID, mount and UTS namespaces: it sees only loopback, and its processes end with it.
set -eu
cd "$(dirname "$0")/../.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")

stop() {
    echo "clients: $*" >&2
    exit 1
}

test_file() {
    echo "tests/clients/test_$(echo "$1" | tr - _).py"
}

[ $# -gt 0 ] || set -- libmesos singularity toil mesos-go
for stage; do
    [ -f "$(test_file "$stage")" ] || stop "unknown stage '$stage'; expected libmesos, singularity, toil or mesos-go"
done
[ "$(id -u)" = 0 ] || stop "run as root, which the namespaces require"
scripts/setup.sh clients
scripts/zookeeper.sh --classpath >/dev/null
for stage; do
    tests/clients/install.sh "$stage" "$target/clients/$stage"
done
if [ -z "${TEPUI_BIN:-}" ]; then
    echo "==> building the binaries"
    scripts/build-dev.sh
    TEPUI_BIN=$target/debug
fi
TEPUI_BIN=$(realpath "$TEPUI_BIN")

hosts=$(mktemp)
trap 'rm -f "$hosts"' EXIT
trap 'exit 130' INT TERM
echo "127.0.0.1 testhost localhost" >"$hosts"
chmod 644 "$hosts"

table=$(printf '%-12s %-6s %7s' STAGE RESULT SECONDS) status=0
for stage; do
    echo "==> $stage"
    started=$(date +%s) result=passed
    # The shell is PID 1, and reaps orphans. test_v0.py reads the paths of its own frameworks, which no stage uses.
    # shellcheck disable=SC2016 # The inner shell expands the variables.
    env -i PATH="$PATH" LC_ALL=C.UTF-8 TEPUI_BIN="$TEPUI_BIN" CLIENT="$target/clients/$stage" KEEP="${KEEP:-}" \
        TIMEOUT="${TIMEOUT:-240}" PYTHONPATH=tests/v0 GO_FRAMEWORK='' PESOS_PYTHON='' \
        unshare --net --mount --uts --pid --fork --kill-child --mount-proc sh -ec '
            ip link set lo up
            # Without a second address, getaddrinfo with AI_ADDRCONFIG finds nothing.
            ip address add 127.0.0.2/8 dev lo
            hostname testhost
            mount --bind "$1" /etc/hosts
            python3 -Bu -W ignore "$2" -v || exit' sh "$hosts" "$(test_file "$stage")" </dev/null || result=FAILED status=1
    table=$(printf '%s\n%-12s %-6s %7s' "$table" "$stage" "$result" $(($(date +%s) - started)))
done
printf '\n%s\n' "$table"
exit "$status"
