#!/bin/sh
# Debian hosts for system tests: containers with systemd, sshd and Python. They share an internal network, and apt
# installs from a repository inside the image. Run as root. Python tests use tests/rig/hosts.py.
#   hosts.sh image                    builds the images, unless they are up to date
#   hosts.sh up NETWORK NAME...       boots hosts with their own Docker engine, and prints "NAME ADDRESS" for each
#   hosts.sh up-bare NETWORK NAME...  does the same for hosts without Docker
#   hosts.sh list NETWORK             prints "NAME ADDRESS" for each running host
#   hosts.sh ssh-config               prints the path of a file for `ssh -F`, which logs in to any host as root
#   hosts.sh down NETWORK             removes the network and its hosts
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh
keys=${XDG_CACHE_HOME:-$HOME/.cache}/tepui/test-hosts

make_key() {
    mkdir -p "$keys"
    [ -f "$keys/ssh_config" ] && return
    rm -f "$keys/key"
    ssh-keygen -q -t ed25519 -N '' -f "$keys/key"
    printf '%s\n' 'User root' "IdentityFile \"$keys/key\"" 'IdentitiesOnly yes' 'StrictHostKeyChecking no' \
        'UserKnownHostsFile /dev/null' 'LogLevel ERROR' >"$keys/ssh_config"
}

describe() {
    echo "$1 $(docker inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "$1")"
}

up() {
    image=tepui-host:docker
    [ "$1" = up ] || image=tepui-host:bare
    network=$2
    shift 2
    docker image inspect $image >/dev/null 2>&1 || stop "the image $image is missing; run: $0 image"
    docker network inspect "$network" >/dev/null 2>&1 || docker network create --internal "$network" >/dev/null
    # Not privileged, and in its own cgroup namespace: systemd must not see the real machine.
    # /var/lib and /tmp are volumes, because the root is an overlay, on which neither Docker nor an agent can mount images.
    for name; do
        docker run -d --name "$name" --hostname "$name" --network "$network" --label "tepui.hosts=$network" \
            --cgroupns=private --security-opt seccomp=unconfined --stop-signal SIGRTMIN+3 \
            --cap-add SYS_ADMIN --cap-add NET_ADMIN --cap-add SYS_PTRACE --cap-add SYS_NICE --cap-add DAC_READ_SEARCH \
            --device /dev/fuse --device-cgroup-rule "c 195:* rwm" --tmpfs /run:exec --tmpfs /run/lock -v /var/lib -v /tmp $image >/dev/null
    done
    for name; do
        timeout 180 docker exec "$name" sh -c 'until systemctl is-active -q multi-user.target 2>/dev/null; do sleep 0.5; done' ||
            stop "$name did not boot; see: docker logs $name"
        docker exec -i "$name" install -D -m 600 /dev/stdin /root/.ssh/authorized_keys <"$keys/key.pub"
        describe "$name"
    done
}

case ${1:-}:$# in
image:1) tests/deploy/host-images.sh >&2 ;;
up:[12] | up-bare:[12]) stop "usage: $0 $1 NETWORK NAME..." ;;
up:* | up-bare:*)
    make_key
    up "$@"
    ;;
list:2)
    for name in $(docker ps --filter "label=tepui.hosts=$2" --format '{{.Names}}' | sort); do
        describe "$name"
    done
    ;;
ssh-config:1) make_key && echo "$keys/ssh_config" ;;
down:2)
    # One at a time: Docker 20.10 can miscount containers that are removed together, and then keeps their network.
    docker ps -aq --filter "label=tepui.hosts=$2" | xargs -r -n 1 docker rm -f -v >/dev/null
    ! docker network inspect "$2" >/dev/null 2>&1 || docker network rm "$2" >/dev/null
    ;;
*) stop "usage: $0 image | up NETWORK NAME... | up-bare NETWORK NAME... | list NETWORK | ssh-config | down NETWORK" ;;
esac
