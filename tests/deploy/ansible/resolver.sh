#!/bin/sh
# Applies the resolver's tasks to a real systemd-resolved and dnsmasq, in namespaces of their own. Needs root.
set -eu
cd "$(dirname "$0")/../../.."
resolved=${XDG_CACHE_HOME:-$HOME/.cache}/tepui/systemd-resolved

for program in /usr/sbin/dnsmasq systemd-analyze ip; do
    command -v "$program" >/dev/null || scripts/packages.sh dnsmasq-base systemd iproute2
done
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# The package is only unpacked, because installing it would replace this machine's resolv.conf.
if [ ! -d "$resolved" ]; then
    apt-get update -qq
    (cd "$work" && apt-get download -qq -o APT::Sandbox::User=root systemd-resolved libsystemd-shared)
    for file in "$work"/*.deb; do
        dpkg-deb --extract "$file" "$work/resolved"
    done
    mkdir -p "${resolved%/*}"
    mv "$work/resolved" "$resolved"
fi
tools=$(scripts/deploy-tools.sh ansible)
# The shell is PID 1, and reaps orphans.
# shellcheck disable=SC2016 # The inner shell expands the variables.
env -i PATH="$tools:/usr/sbin:/usr/bin:/sbin:/bin" LC_ALL=C.UTF-8 HOME="$work" RESOLVED="$resolved" PYTHONPATH="$PWD/tests" \
    unshare --net --mount --pid --fork --kill-child --mount-proc sh -ec '
        ip link set lo up
        # systemd-resolved sends no query unless a link besides loopback is up.
        ip link add near up type veth peer name far
        ip link set far up
        ip address add 192.0.2.10/24 dev near
        mount -t tmpfs none /run
        mount -t tmpfs none /var/lib
        mkdir /run/upper /run/work
        mount -t overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work none /etc
        python3 -Bu tests/deploy/ansible/test_resolver.py -v "$@" || exit' sh "$@" </dev/null
