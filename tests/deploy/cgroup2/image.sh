#!/bin/sh
# Builds a Debian guest with systemd and Docker once, and prints the directory that holds `kernel` and `root.img`.
# SUITE selects the Debian release. The default has systemd 252, which predates DelegateSubgroup=.
set -eu
cd "$(dirname "$0")"
suite=${SUITE:-bookworm}
cache=${XDG_CACHE_HOME:-$HOME/.cache}/tepui
image=$cache/cgroup2-$suite-1
if [ ! -d "$image" ]; then
    command -v mmdebstrap >/dev/null || ../../../scripts/packages.sh mmdebstrap
    command -v depmod >/dev/null || ../../../scripts/packages.sh kmod
    host_suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    # shellcheck disable=SC2016 # apt expands the field
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' "Codename: $host_suite" | head -n 1)
    mkdir -p "$cache"
    work=$(mktemp -d "$cache/cgroup2.XXXXXX")
    trap 'rm -rf --one-file-system "$work"' EXIT
    root=$work/root
    echo "==> building the guest in $image" >&2
    # The kernel is unpacked, not installed: it boots from NVMe without an initramfs.
    # shellcheck disable=SC2016 # mmdebstrap runs the hook in a shell
    mmdebstrap --quiet --variant=apt --dpkgopt=force-unsafe-io \
        --include='systemd,systemd-sysv,dbus,kmod,mount,iproute2,procps,python3,busybox-static,?exact-name(docker.io),?exact-name(docker-cli)' \
        --customize-hook='chroot "$1" sh -c "cd /tmp && apt-get -qq download \$(apt-cache depends linux-image-cloud-amd64 | sed -n \"s/.*Depends: \(linux-image\)/\1/p\")"' \
        --skip=cleanup/tmp "$suite" "$root" "deb $mirror $suite main" >&2
    mkdir "$work/out"
    dpkg -x "$root"/tmp/linux-image-*.deb "$work/kernel"
    rm "$root"/tmp/linux-image-*.deb
    cp "$work"/kernel/boot/vmlinuz-* "$work/out/kernel"
    mv "$(find "$work/kernel" -maxdepth 3 -path '*/lib/modules')" "$root/usr/lib/modules"
    depmod -b "$root" "$(ls "$root/usr/lib/modules")"

    # At boot, the guest unpacks its second drive over the root, runs /payload/main and powers off.
    cat >"$root/etc/systemd/system/payload.service" <<'UNIT'
[Unit]
Description=Test payload
SuccessAction=poweroff-immediate
FailureAction=poweroff-immediate
[Service]
ExecStart=/bin/sh -ec 'modprobe -a virtio_pci virtio_blk; tar -C / --keep-directory-symlink -xf /dev/vda; exec /payload/main'
StandardOutput=tty
TTYPath=/dev/ttyS0
[Install]
WantedBy=multi-user.target
UNIT
    chroot "$root" systemctl -q enable payload.service
    chroot "$root" systemctl -q mask systemd-logind.service getty.target ldconfig.service apt-daily.timer apt-daily-upgrade.timer
    echo 0123456789abcdef0123456789abcdef >"$root/etc/machine-id"
    echo guest >"$root/etc/hostname"
    echo '127.0.0.1 localhost guest' >"$root/etc/hosts"
    : >"$root/etc/resolv.conf"
    mke2fs -q -t ext4 -d "$root" "$work/out/root.img" 6G >&2
    mv "$work/out" "$image"
fi
echo "$image"
