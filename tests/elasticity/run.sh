#!/bin/sh
# Tests autoscaling with real programs: `run.sh [examples|gridengine|slurm|service]...` (default: all). Requires root.
# TEPUI_BIN names a directory with tepui and tepui-shim that are already built. KEEP=1 keeps each stage's logs.
# Each stage has its own network, PID, mount and UTS namespaces: it sees only loopback, and its processes end with it.
set -eu
cd "$(dirname "$0")/../.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
tools=${XDG_CACHE_HOME:-$HOME/.cache}/tepui

stop() {
    echo "elasticity: $*" >&2
    exit 1
}

# need PACKAGE...: installs the missing ones. Debian starts their daemons, and the tests run their own.
need() {
    missing=
    for package; do
        dpkg-query -W -f '${Status}' "$package" 2>/dev/null | grep -q 'ok installed' || missing="$missing $package"
    done
    # shellcheck disable=SC2086 # One argument for each package.
    [ -z "$missing" ] || scripts/packages.sh $missing
    for package in $missing; do
        case $package in slurmctld | slurmd | munge | haproxy)
            systemctl disable --now "$package" >/dev/null 2>&1 || service "$package" stop >/dev/null 2>&1 || true
            ;;
        esac
    done
}

# The packages are only unpacked, because installing them would create a cluster and start a mail server.
unpack_gridengine() {
    need libdb5.3 libhwloc15 libjemalloc2 libmunge2 libtirpc3
    [ ! -d "$tools/gridengine" ] || return 0
    mkdir -p "$tools"
    apt-get update -qq
    (cd "$work" && apt-get download -qq -o APT::Sandbox::User=root gridengine-common gridengine-client gridengine-exec gridengine-master)
    for file in "$work"/*.deb; do
        dpkg-deb --extract "$file" "$tools/gridengine.new"
    done
    mv "$tools/gridengine.new" "$tools/gridengine"
}

install_terraform() {
    [ ! -x "$tools/terraform/bin/terraform" ] || return 0
    command -v micromamba >/dev/null 2>&1 || stop "micromamba is missing; it installs Terraform and its OpenStack provider"
    micromamba create -y -q -p "$tools/terraform" -c conda-forge terraform terraform-provider-openstack
}

[ $# -gt 0 ] || set -- examples gridengine slurm service
for stage; do
    [ -f "tests/elasticity/test_$stage.py" ] || stop "unknown stage '$stage'; expected examples, gridengine, slurm or service"
done
[ "$(id -u)" = 0 ] || stop "run as root, which the namespaces and the batch systems require"
if [ -z "${TEPUI_BIN:-}" ]; then
    echo "==> building the binaries"
    scripts/build-dev.sh
    TEPUI_BIN=$target/debug
fi
[ -x "$TEPUI_BIN/tepui" ] && [ -x "$TEPUI_BIN/tepui-shim" ] || stop "$TEPUI_BIN lacks tepui or tepui-shim"
need iproute2 python3

work=$(mktemp -d /tmp/elasticity.XXXXXX)
trap '[ -n "${KEEP:-}" ] && echo "elasticity: the logs are in $work" || rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
# The cluster runs as nobody, who may be unable to reach the build directory.
chmod 755 "$work"
install -D -t "$work/bin" "$TEPUI_BIN/tepui" "$TEPUI_BIN/tepui-shim"
install -D -m 644 -t "$work/examples" deploy/autoscaler/*.py

failed=
for stage; do
    echo "==> $stage"
    python=/usr/bin/python3 path=$work/bin:/usr/sbin:/usr/bin:/sbin:/bin
    case $stage in
    examples)
        install_terraform
        path=$tools/terraform/bin:$(scripts/deploy-tools.sh ansible):$path
        python=$(scripts/deploy-tools.sh ansible)/python
        ;;
    gridengine) unpack_gridengine ;;
    slurm)
        need slurmctld slurmd slurm-client munge
        python=$(scripts/pymesos.sh "$target/debug/pymesos-environment")
        ;;
    service) need haproxy busybox-static ;;
    esac
    install -d -o nobody "$work/$stage"
    # The shell is PID 1, and reaps orphans.
    # shellcheck disable=SC2016 # The inner shell expands the variables.
    env -i PATH="$path" LC_ALL=C.UTF-8 HOME="$work/$stage" WORK="$work/$stage" TOOLS="$tools" CHECKPOINT_DISABLE=1 \
        unshare --net --mount --uts --pid --fork --kill-child --mount-proc sh -ec '
            ip link set lo up
            # Without a second address, getaddrinfo with AI_ADDRCONFIG finds nothing.
            ip address add 127.0.0.2/8 dev lo
            hostname testhost
            echo "127.0.0.1 testhost localhost" >"$WORK/hosts"
            mount --bind "$WORK/hosts" /etc/hosts
            "$@" || exit' sh "$python" -Bu "tests/elasticity/test_$stage.py" -v </dev/null || failed="$failed $stage"
done
[ -z "$failed" ] || stop "failed:$failed"
echo "elasticity: all stages passed"
