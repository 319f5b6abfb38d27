#!/bin/sh
# Tries what `make run` and `make test` need of a machine on one that has nothing: a Debian with
# `make` alone, and the committed tree. Their set-up runs there, then what uses the system's
# libraries is compiled, linked and tested. The Rust toolchain, cargo's cache, certificates and
# apt's settings are this machine's. The bare Debian is made once and kept beside other caches;
# every run has a copy of its own.
set -eu
cd "$(dirname "$0")/.."

stop() {
    echo "fresh: $*" >&2
    exit 1
}

# Second half: in a mount and pid namespace of its own, so that nothing mounted or started outlives it.
if [ "${1:-}" = --inside ]; then
    root=$2 toolchain=$3 registry=$4
    mount -t proc proc "$root/proc"
    mount --rbind /dev "$root/dev"
    mount --bind "$toolchain" "$root/opt/rust"
    mount --bind "$registry" "$root/root/.cargo/registry"
    exec chroot "$root" /usr/bin/env -u CARGO_HOME -u RUSTUP_HOME -u RUSTC -u CARGO -u TMPDIR -u CARGO_TARGET_DIR \
        HOME=/root PATH=/opt/rust/bin:/usr/sbin:/usr/bin:/sbin:/bin CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 sh -euc '
            cd /src
            make -s setup
            scripts/setup.sh run
            scripts/setup.sh test
            # The C code that is compiled, and RocksDB in a program that runs.
            cargo build --quiet --locked -p libmimalloc-sys -p lzma-sys
            cargo test --quiet --locked -p tepui-replication
        '
fi

[ "$(id -u)" = 0 ] || stop 'only root can mount and chroot; run: sudo env PATH="$PATH" HOME="$HOME" make fresh'
command -v apt-get >/dev/null 2>&1 || stop "apt-get is missing; this script requires Debian or a derivative"
command -v debootstrap >/dev/null 2>&1 || {
    apt-get update -qq && apt-get install -y -qq debootstrap >/dev/null || stop "cannot install debootstrap"
}
toolchain=$(rustc --print sysroot)
[ -x "$toolchain/bin/cargo" ] && [ "$toolchain" != /usr ] || stop "the Rust toolchain must be in its own directory, as installed by rustup"
cargo fetch --quiet --locked

suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/tepui
base=$cache/debian-$suite
if [ ! -d "$base" ]; then
    echo "==> creating a minimal Debian system ($suite) in $base"
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' "Codename: $suite" | head -n 1)
    mkdir -p "$cache"
    half=$(mktemp -d "$cache/half.XXXXXX")
    debootstrap --variant=minbase --include=make "$suite" "$half" "$mirror" >"$half.log" 2>&1 || {
        tail -n 3 "$half.log" >&2
        rm -rf "$half"
        stop "debootstrap failed; its log is $half.log"
    }
    chmod 755 "$half"
    mv "$half" "$base"
    rm "$half.log"
fi

root=$(mktemp -d "$cache/fresh.XXXXXX")
trap 'rm -rf --one-file-system "$root"' EXIT
trap 'exit 130' INT TERM
cp -a "$base/." "$root"
mkdir -p "$root/src" "$root/opt/rust" "$root/root/.cargo/registry"
git archive HEAD | tar -x -C "$root/src"
# Links are followed: certificates may lie anywhere.
for it in etc/apt etc/ssl/certs usr/share/keyrings etc/resolv.conf etc/hosts; do
    rm -rf "${root:?}/$it"
    mkdir -p "$root/$(dirname "$it")"
    cp -rL "/$it" "$root/$it" 2>/dev/null || true
done
home=${CARGO_HOME:-$HOME/.cargo}
cp "$home"/config.toml "$root/root/.cargo/" 2>/dev/null || true
echo "==> running setup on a system with only make, then building the crates that use system libraries"
began=$(date +%s)
unshare --mount --pid --fork --kill-child --propagation private \
    "$0" --inside "$root" "$toolchain" "$home/registry" || stop "failed on a minimal system; see the output above"
echo "==> passed on a minimal system ($(($(date +%s) - began)) s)"
