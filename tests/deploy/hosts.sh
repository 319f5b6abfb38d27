#!/bin/sh
# Bare Debian hosts for deployment tests: containers with systemd, sshd, Python and their own Docker engine.
# They share an internal network, and apt installs from a repository inside the image. Run as root.
#   hosts.sh image                  builds the image, unless it is up to date
#   hosts.sh up NETWORK NAME...     boots hosts, and prints "NAME ADDRESS" for each
#   hosts.sh ssh-config             prints the path of a file for `ssh -F`, which logs in to any host as root
#   hosts.sh down NETWORK           removes the network and its hosts
set -eu
image=tepui-host:1
installed="systemd systemd-sysv dbus mount python3 python3-apt openssh-server sudo iproute2 procps curl ca-certificates docker.io"
available="haproxy keepalived dnsmasq firewalld default-jre-headless openssl python3-cryptography unzip jq bind9-host
    containernetworking-plugins fuse3"
# Units that would act on the real machine's kernel, devices, disks or consoles, and periodic jobs.
masked="console-getty.service getty.target getty@.service serial-getty@.service systemd-logind.service
    systemd-udevd.service systemd-udev-trigger.service systemd-modules-load.service modprobe@.service
    systemd-sysctl.service systemd-binfmt.service proc-sys-fs-binfmt_misc.mount proc-sys-fs-binfmt_misc.automount
    systemd-remount-fs.service systemd-pstore.service systemd-random-seed.service systemd-journald-audit.socket
    sys-kernel-config.mount sys-kernel-debug.mount sys-kernel-tracing.mount sys-fs-fuse-connections.mount dev-hugepages.mount
    fstrim.timer e2scrub_all.timer e2scrub_reap.service apt-daily.timer apt-daily-upgrade.timer"
keys=${XDG_CACHE_HOME:-$HOME/.cache}/tepui/test-hosts

stop() {
    echo "hosts: $*" >&2
    exit 1
}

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
    # Docker starts on first use, through its socket.
    rm "$root"/etc/systemd/system/multi-user.target.wants/docker.service "$root"/etc/systemd/system/multi-user.target.wants/containerd.service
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

build_image() {
    recipe=$(sha256sum <"$0" | cut -c 1-16)
    [ "$(docker image inspect -f '{{.Config.Labels.recipe}}' $image 2>/dev/null)" != "$recipe" ] || return 0
    echo "==> building $image"
    "$(dirname "$0")/../../scripts/packages.sh" mmdebstrap apt-utils openssh-client
    work=$(mktemp -d)
    root=$work/root
    trap 'rm -rf --one-file-system "$work"' EXIT
    bootstrap
    add_repository
    confine
    tar -C "$root" -c . | docker import -c 'ENV container=docker' -c 'CMD ["/sbin/boot-host"]' -c "LABEL recipe=$recipe" - $image
}

make_key() {
    mkdir -p "$keys"
    [ -f "$keys/ssh_config" ] && return
    rm -f "$keys/key"
    ssh-keygen -q -t ed25519 -N '' -f "$keys/key"
    printf '%s\n' 'User root' "IdentityFile \"$keys/key\"" 'IdentitiesOnly yes' 'StrictHostKeyChecking no' \
        'UserKnownHostsFile /dev/null' 'LogLevel ERROR' >"$keys/ssh_config"
}

up() {
    network=$1
    shift
    docker image inspect $image >/dev/null 2>&1 || stop "the image $image is missing; run: $0 image"
    docker network inspect "$network" >/dev/null 2>&1 || docker network create --internal "$network" >/dev/null
    # Not privileged, and in its own cgroup namespace: systemd must not see the real machine.
    for name; do
        docker run -d --name "$name" --hostname "$name" --network "$network" --label "tepui.hosts=$network" \
            --cgroupns=private --security-opt seccomp=unconfined --stop-signal SIGRTMIN+3 \
            --cap-add SYS_ADMIN --cap-add NET_ADMIN --cap-add SYS_PTRACE --cap-add SYS_NICE --cap-add DAC_READ_SEARCH \
            --device /dev/fuse --tmpfs /run:exec --tmpfs /run/lock -v /var/lib/docker -v /var/lib/containerd $image >/dev/null
    done
    for name; do
        timeout 180 docker exec "$name" sh -c 'until systemctl is-active -q multi-user.target 2>/dev/null; do sleep 0.5; done' ||
            stop "$name did not boot; see: docker logs $name"
        docker exec -i "$name" install -D -m 600 /dev/stdin /root/.ssh/authorized_keys <"$keys/key.pub"
        echo "$name $(docker inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "$name")"
    done
}

case ${1:-}:$# in
image:1) build_image >&2 ;;
up:[12]) stop "usage: $0 up NETWORK NAME..." ;;
up:*)
    shift
    make_key
    up "$@"
    ;;
ssh-config:1) make_key && echo "$keys/ssh_config" ;;
down:2)
    # One at a time: Docker 20.10 can miscount containers that are removed together, and then keeps their network.
    docker ps -aq --filter "label=tepui.hosts=$2" | xargs -r -n 1 docker rm -f -v >/dev/null
    ! docker network inspect "$2" >/dev/null 2>&1 || docker network rm "$2" >/dev/null
    ;;
*) stop "usage: $0 image | up NETWORK NAME... | ssh-config | down NETWORK" ;;
esac
