#!/bin/sh
# Makes this machine ready, before anything compiles: `scripts/setup.sh build` (the default),
# `run`, `test`, `discovery`, `chaos`, `clients`, `analytics`, `web`, `coverage`, `fuzz` or `dist`. The compiler is asked what it can do, no folder is searched.
# What is missing is installed by apt where there is one; otherwise one sentence says what and the
# command for it.
set -eu
cd "$(dirname "$0")/.."

stop() {
    echo "setup: $*" >&2
    exit 1
}

# Rust, as new as the workspace's manifest asks for.
wanted=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
rustup="curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh"
command -v rustup >/dev/null 2>&1 && rustup="rustup update stable && rustup default stable"
command -v "${CARGO:-cargo}" >/dev/null 2>&1 || {
    [ -z "${SUDO_USER:-}" ] || stop "cargo is not installed for root; run make as $SUDO_USER (it uses sudo where needed)"
    stop "Rust $wanted or newer is missing; install it with: $rustup"
}
found=$("${RUSTC:-rustc}" --version 2>/dev/null | cut -d ' ' -f 2) || true
[ -n "$found" ] || stop "cargo is installed but rustc does not run; install Rust with: $rustup"
[ "$(printf '%s\n' "$wanted" "${found%%-*}" | sort -V | head -n 1)" = "$wanted" ] ||
    stop "Rust $found is older than $wanted; update it with: $rustup"

# Room for what will be built, unless it has been.
case ${1:-build} in
run) folder=quick megabytes=1000 ;;
test | discovery | web) folder=debug megabytes=8000 ;;
chaos | clients | analytics) folder=debug megabytes=$([ -n "${TEPUI_BIN:-}" ] && echo 0 || echo 8000) ;;
build | coverage | fuzz | dist) folder=. megabytes=0 ;;
*) stop "unknown argument '$1'; expected build, run, test, discovery, chaos, clients, analytics, web, coverage, fuzz or dist" ;;
esac
target=${CARGO_TARGET_DIR:-target}
place=$target; [ -d "$place" ] || place=.
free=$(df -Pm "$place" | awk 'NR == 2 { print $4 }')
[ -d "$target/$folder" ] || [ "$free" -ge "$megabytes" ] ||
    stop "$(cd "$place" && pwd) has $free MB free and this build needs $megabytes MB; make room, or set CARGO_TARGET_DIR to another directory"

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
links() {
    printf '#include <stdlib.h>\nint main(void) { return 0; }\n' >"$scratch/try.c"
    cc "$scratch/try.c" -o "$scratch/try" "$@" >/dev/null 2>&1
}

# need WHAT APT DNF PACMAN APK: packages by the names of the distributions
missing="" apt="" dnf="" pacman="" apk=""
need() {
    missing="${missing:+$missing, }$1" apt="$apt $2" dnf="$dnf $3" pacman="$pacman $4" apk="$apk $5"
}
links || need "a C compiler" "gcc libc6-dev" gcc gcc build-base
links -lrocksdb || need RocksDB librocksdb-dev rocksdb-devel rocksdb rocksdb-dev
# Only root has the directory of the daemons in its PATH.
[ "$(id -u)" = 0 ] || PATH=$PATH:/usr/sbin
program() {
    command -v "$1" >/dev/null 2>&1 || need "$@"
}
# toolchain PROGRAM WHAT: for those of which the distributions' packages are too old.
toolchain() {
    command -v "$1" >/dev/null 2>&1 || stop "$1 is missing; install $2 or newer"
}
case ${1:-build} in
# The image of the first containers is made of it.
run | test | discovery | chaos) program busybox busybox-static busybox busybox busybox-static ;;
coverage) program "${LLVM_COV:-llvm-cov-19}" llvm-19 llvm llvm llvm19 ;;
# The fuzzer itself is a C++ library.
fuzz) program c++ g++ gcc-c++ gcc build-base ;;
# Pages are tried in it.
web) program chromium chromium chromium chromium chromium ;;
dist)
    # For the jars of frameworks that were written for libmesos.
    toolchain javac "JDK 25"
    toolchain mvn "Maven 3.10"
    # For the manual.
    program python3 python3 python3 python python3
    ;;
analytics)
    /usr/bin/python3 -c 'import ensurepip' 2>/dev/null || need "Python's venv" python3-venv python3 python python3
    program ip iproute2 iproute iproute2 iproute2
    program unshare util-linux util-linux util-linux util-linux
    program jar default-jdk-headless java-devel jdk-openjdk openjdk17
    program mvn maven maven maven maven
    program busybox busybox-static busybox busybox busybox-static
    program curl curl curl curl curl
    program haproxy haproxy haproxy haproxy haproxy
    ;;
clients)
    program python3 python3 python3 python python3
    program ip iproute2 iproute iproute2 iproute2
    program unshare util-linux util-linux util-linux util-linux
    program mvn maven maven maven maven
    toolchain go "Go 1.27"
    # Apache's driver loads CRAM-MD5 from a plugin of Cyrus SASL.
    links -l:sasl2/libcrammd5.so ||
        need "SASL's CRAM-MD5 plugin" libsasl2-modules cyrus-sasl-md5 libsasl cyrus-sasl-crammd5
    ;;
esac
if [ "${1:-build}" = test ] || [ "${1:-build}" = discovery ] || [ "${1:-build}" = chaos ]; then
    program ip iproute2 iproute iproute2 iproute2
    program iptables iptables iptables iptables iptables
    program nft nftables nftables nftables nftables
    program conntrack conntrack conntrack-tools conntrack-tools conntrack-tools
    # For checks of servers with legacy TLS.
    program curl curl curl curl curl
    program openssl openssl openssl openssl openssl
    program haproxy haproxy haproxy haproxy haproxy
    program dig bind9-dnsutils bind-utils bind bind-tools
fi
if [ "${1:-build}" = test ]; then
    # The FTP server of the fetcher's tests.
    /usr/bin/python3 -c 'import pyftpdlib' 2>/dev/null ||
        need pyftpdlib python3-pyftpdlib python3-pyftpdlib python-pyftpdlib py3-pyftpdlib
    # The validator that tests the output of `tepui schema`.
    /usr/bin/python3 -c 'import jsonschema' 2>/dev/null ||
        need jsonschema python3-jsonschema python3-jsonschema python-jsonschema py3-jsonschema
fi
if [ "${1:-build}" = discovery ]; then
    program keepalived keepalived keepalived keepalived keepalived
    # The baseline of the DNS benchmark. This package has no service.
    program dnsmasq dnsmasq-base dnsmasq dnsmasq dnsmasq
fi
if [ "${1:-build}" = chaos ]; then
    program python3 python3 python3 python python3
    program nft nftables nftables nftables nftables
    program nsenter util-linux util-linux util-linux util-linux
    program keepalived keepalived keepalived keepalived keepalived
    program dockerd docker.io moby-engine docker docker
    [ -x /usr/lib/cni/bridge ] || [ -x /usr/libexec/cni/bridge ] || [ -x /opt/cni/bin/bridge ] ||
        need "the CNI plugins" containernetworking-plugins containernetworking-plugins cni-plugins cni-plugins
    program gnuplot gnuplot-nox gnuplot-minimal gnuplot gnuplot
    # For the scenarios that set clocks.
    program faketime faketime libfaketime libfaketime libfaketime
fi

install_missing() {
    sudo=""
    [ "$(id -u)" = 0 ] || sudo="sudo "
    if ! command -v apt-get >/dev/null 2>&1; then
        for manager in "dnf install$dnf" "pacman -S$pacman" "apk add$apk"; do
            command -v "${manager%% *}" >/dev/null 2>&1 &&
                stop "$missing missing; install with: $sudo$manager"
        done
        stop "$missing missing, and no supported package manager was found; the Debian packages are$apt"
    fi
    by_hand="${sudo}apt-get update && ${sudo}apt-get install -y$apt"
    if [ -n "$sudo" ]; then
        command -v sudo >/dev/null 2>&1 ||
            stop "$missing missing, and you are neither root nor have sudo; as root: $(echo "$by_hand" | sed 's/sudo //g')"
        # With a terminal it asks for the password.
        [ -t 0 ] || sudo -n true 2>/dev/null || stop "$missing missing, and sudo requires a password; run: $by_hand"
    fi

    echo "setup: installing$apt"
    log=$scratch/log
    apt_get() {
        ${sudo}env DEBIAN_FRONTEND=noninteractive apt-get -qq -o DPkg::Lock::Timeout=300 "$@" >"$log" 2>&1
    }
    # That option does not wait for the lock of the lists.
    tries=0
    until apt_get update || ! grep -q 'lists/lock' "$log" || [ "$tries" -ge 60 ]; do
        [ "$tries" -gt 0 ] || echo "setup: waiting for another process to release the apt lock"
        tries=$((tries + 1))
        sleep 5
    done
    # shellcheck disable=SC2086
    apt_get install -y --no-install-recommends $apt || {
        why=$(grep -m 1 '^E: ' "$log" || tail -n 1 "$log")
        stop "apt-get could not install$apt (${why#E: }); fix that and retry, or install by hand: $by_hand"
    }
    # Debian starts a daemon when it installs one, and Tepui runs its own.
    for package in $apt; do
        case $package in haproxy | keepalived)
            ${sudo}systemctl disable --now "$package" >/dev/null 2>&1 ||
                ${sudo}service "$package" stop >/dev/null 2>&1 || true
            ;;
        esac
    done
}

if [ -n "$missing" ]; then
    install_missing
    links -lrocksdb || stop "$missing installed, but cc still cannot link against RocksDB: $(cc "$scratch/try.c" -o "$scratch/try" -lrocksdb 2>&1 | grep -m 1 . || true)"
fi

# The cluster runs without HAProxy, so a failure to install it is only reported.
if [ "${1:-build}" = run ]; then
    missing="" apt="" dnf="" pacman="" apk=""
    program haproxy haproxy haproxy haproxy haproxy
    [ -z "$missing" ] || (
        stop() {
            echo "setup: continuing without a load balancer: $*"
            exit 0
        }
        install_missing
    )
fi
