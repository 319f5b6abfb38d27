#!/bin/sh
# Boots a guest with systemd, cgroup v2 and Docker, and runs scenario.py in it (`make test-cgroup2`).
# Usage: [DIST=DIR] [OVERLAY=DIR] [SUITE=NAME] [ACCEL=kvm|tcg] tests/deploy/cgroup2/run.sh
# DIST is the unpacked archive of `make dist`. OVERLAY is copied over the guest's root, for example to replace
# usr/sbin/runc, or to put the agent and shim of an older release in opt/old.
set -eu
cd "$(dirname "$0")/../../.."
here=tests/deploy/cgroup2

stop() {
    echo "test-cgroup2: $*" >&2
    exit 1
}

[ "$(id -u)" = 0 ] || stop "building the guest needs root"
[ "$(uname -m)" = x86_64 ] || stop "the guest is built for x86_64 only"
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
dist=${DIST:-${CARGO_TARGET_DIR:-target}/dist/tepui-$version-linux-x86_64}
[ -x "$dist/bin/tepui" ] || stop "$dist/bin/tepui is missing; run make dist"
command -v qemu-system-x86_64 >/dev/null || scripts/packages.sh qemu-system-x86
image=$("$here/image.sh")

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
umask 022
mkdir -p "$work/root/usr/local" "$work/root/payload"
cp -a "$dist/." "$work/root/usr/local"
[ -z "${OVERLAY:-}" ] || cp -a --remove-destination "$OVERLAY/." "$work/root"
install -m 755 "$here/scenario.py" "$work/root/payload/main"
cp scripts/test-image.sh tests/rig/fake-gpus.sh "$work/root/payload"
rustc --edition 2024 --crate-type cdylib -o "$work/root/payload/libfake_nvml.so" tests/examples/fake_nvml.rs
tar -C "$work/root" --owner=0 --group=0 -cf "$work/payload.tar" .

# boot SECONDS ACCELERATOR KERNEL_ARGUMENTS [QEMU_ARGUMENT...]. The guest has no network, and starts with one CPU, so that all tasks compete for it.
boot() {
    seconds=$1 accelerator=$2 arguments=$3
    shift 3
    timeout --foreground "$seconds" qemu-system-x86_64 -accel "$accelerator" -cpu Nehalem -smp 2 -m 1024 \
        -nodefaults -display none -no-reboot -serial stdio -kernel "$image/kernel" \
        -append "console=ttyS0 quiet maxcpus=1 panic=-1 mitigations=off TERM=dumb $arguments" "$@" </dev/null
}

# Inside another virtual machine, /dev/kvm may exist and not run guests. A kernel without a disk panics at once.
accel=${ACCEL:-tcg}
if [ -z "${ACCEL:-}" ] && boot 15 kvm "" 2>/dev/null | grep -q 'Unable to mount root'; then
    accel=kvm
fi
# The emulated clock counts instructions, so that timeouts in the guest do not depend on the host's load.
set --
[ "$accel" != tcg ] || set -- -icount shift=1
echo "==> booting the guest ($accel)"
boot 3600 "$accel" "root=/dev/nvme0n1 rw rootwait apparmor=0 selinux=0 systemd.show_status=false systemd.unit=payload.service" \
    -drive "file=$image/root.img,format=raw,if=none,id=root,snapshot=on" -device nvme,serial=root,drive=root \
    -drive "file=$work/payload.tar,format=raw,if=virtio,readonly=on" "$@" | tee "$work/console"
grep -q '^all checks passed' "$work/console" || stop "failed; see the output above"
