#!/bin/sh
# Builds the two images of tests/deploy/hosts.sh, unless they are up to date. Run as root.
# tepui-host:bare is Debian with systemd, sshd and Python, and tepui-host:docker adds the Docker engine.
# On both, apt installs from a repository inside the image.
set -eu
installed="systemd systemd-sysv dbus mount python3 python3-apt openssh-server sudo iproute2 procps curl ca-certificates"
# What the package recommends, RocksDB for packages of development builds, and what the tests install.
available="haproxy keepalived iptables nftables conntrack containernetworking-plugins busybox librocksdb7.8
    docker.io dnsmasq firewalld ufw default-jre-headless openssl python3-cryptography unzip jq bind9-host bind9-dnsutils fuse3"
# Units that would act on the real machine's kernel, devices, disks or consoles, and periodic jobs.
masked="console-getty.service getty.target getty@.service serial-getty@.service systemd-logind.service
    systemd-udevd.service systemd-udev-trigger.service systemd-modules-load.service modprobe@.service
    systemd-sysctl.service systemd-binfmt.service proc-sys-fs-binfmt_misc.mount proc-sys-fs-binfmt_misc.automount
    systemd-remount-fs.service systemd-pstore.service systemd-random-seed.service systemd-journald-audit.socket
    sys-kernel-config.mount sys-kernel-debug.mount sys-kernel-tracing.mount sys-fs-fuse-connections.mount dev-hugepages.mount
    fstrim.timer e2scrub_all.timer e2scrub_reap.service apt-daily.timer apt-daily-upgrade.timer"

# Installs Debian into $root, from this machine's mirrors.
bootstrap() {
    apt-config dump Acquire >"$work/apt.conf"
    # shellcheck disable=SC2016 # apt expands the fields.
    apt-get indextargets --format 'deb $(REPO_URI) $(RELEASE) main' 'Created-By: Packages' 'Origin: Debian' 'Component: main' |
        sort -u >"$work/sources.list"
    mmdebstrap --quiet --variant=apt --include="$installed" --aptopt="$work/apt.conf" --dpkgopt=force-unsafe-io \
        --dpkgopt='path-exclude=/usr/share/locale/*' "$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" "$root" "$work/sources.list"
    rm -f "$root"/etc/apt/apt.conf.d/99mmdebstrap "$root"/etc/apt/sources.list.d/*
}

add_repository() {
    mkdir -p "$root/srv/apt/partial"
    # shellcheck disable=SC2086 # One argument for each package.
    apt-get install -y -qq --download-only --no-install-recommends -o APT::Sandbox::User=root -o Debug::NoLocking=true \
        -o Dir::State::status="$root/var/lib/dpkg/status" -o Dir::Cache::archives="$root/srv/apt" $available
    (cd "$root/srv/apt" && apt-ftparchive packages . >Packages)
    echo 'deb [trusted=yes] file:/srv/apt ./' >"$root/etc/apt/sources.list"
    chroot "$root" apt-get update -qq
}

confine() {
    for unit in $masked; do
        ln -sf /dev/null "$root/etc/systemd/system/$unit"
    done
    mkdir -p "$root/etc/systemd/journald.conf.d"
    printf '[Journal]\nReadKMsg=no\nAudit=\n' >"$root/etc/systemd/journald.conf.d/container.conf"
    : >"$root/etc/machine-id"
    cat >"$root/sbin/boot-host" <<'END'
#!/bin/sh -e
# Only this container's cgroups and network settings become writable. The rest of /sys and /proc/sys stays read-only.
awk '$3 ~ /^cgroup2?$/ { print $2 }' /proc/mounts | xargs -n 1 mount -o remount,bind,rw
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,rw /proc/sys/net
mount --make-rshared /
exec /sbin/init
END
    chmod 755 "$root/sbin/boot-host"
}

add_docker() {
    printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d"
    chmod 755 "$root/usr/sbin/policy-rc.d"
    DEBIAN_FRONTEND=noninteractive chroot "$root" apt-get install -y -qq --no-install-recommends docker.io >/dev/null
    rm "$root/usr/sbin/policy-rc.d"
    # Docker starts on first use, through its socket.
    rm "$root"/etc/systemd/system/multi-user.target.wants/docker.service "$root"/etc/systemd/system/multi-user.target.wants/containerd.service
}

import() {
    tar -C "$root" -c . | docker import -c 'ENV container=docker' -c 'CMD ["/sbin/boot-host"]' -c "LABEL recipe=$recipe" - "$1"
}

recipe=$(sha256sum <"$0" | cut -c 1-16)
built=$(docker image inspect -f '{{.Config.Labels.recipe}}' tepui-host:bare tepui-host:docker 2>/dev/null | grep -cx "$recipe" || true)
[ "$built" != 2 ] || exit 0
echo "==> building the images of the test hosts"
"$(dirname "$0")/../../scripts/packages.sh" mmdebstrap apt-utils openssh-client
work=$(mktemp -d)
root=$work/root
trap 'rm -rf --one-file-system "$work"' EXIT
bootstrap
add_repository
confine
import tepui-host:bare
add_docker
import tepui-host:docker
