#!/bin/sh
# Builds stand-ins for the official images that the manual names, and prints a directory with the data of a registry
# that has them. They hold Debian's programs with only the libraries that those need, so that they are pulled quickly.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh
# Each is a stage of images/Dockerfile, with its tags.
images="busybox:stable busybox:latest debian:12 debian:latest nginx:1.27 nginx:stable nginx:latest postgres:17 redis:7.4"
images="$images jupyter/pytorch-notebook:cuda12-latest"
packages=base-files,bash,busybox-static,gosu,libc-bin,nginx,postgresql,redis-server
recipe=$(cat "$0" tests/manual/images/* | sha256sum | cut -c 1-16)
data=${XDG_CACHE_HOME:-$HOME/.cache}/tepui/manual-images-$recipe

# take STAGE PATH...: copies files of Debian into a stage's directory, with the libraries of those that are programs.
take() {
    stage=$work/context/$1
    shift
    mkdir -p "$stage"
    (
        cd "$work/debian"
        for path; do
            # shellcheck disable=SC2086 # A pattern.
            for file in .$path; do
                cp -RL --parents "$file" "$stage"
                if [ -f "$file" ] && objdump -p "$file" 2>/dev/null | grep -q INTERP; then
                    chroot . /bin/busybox env LD_TRACE_LOADED_OBJECTS=1 "$file" | grep -o '/[^ ]*' | sed 's/^/./' |
                        xargs cp -L --parents -t "$stage"
                fi
            done
        done
    )
}

repository() {
    case $1 in
    */*) echo "$1" ;;
    *) echo "library/$1" ;;
    esac
}

build() {
    echo "==> building stand-ins for $images"
    need_program mmdebstrap
    debian_root "$work/debian" --variant=extract --include="$packages"
    cp -R tests/manual/images "$work/context"
    debian_root "$work/notebook" --variant=extract --include=jupyter-notebook
    rm -rf "$work/notebook/usr/share/doc" "$work/notebook/usr/share/locale" "$work/notebook/usr/share/man"
    mv "$work/notebook" "$work/context"
    take busybox /bin/busybox
    take debian /bin/bash /usr/bin/getent /usr/sbin/gosu
    take nginx /usr/sbin/nginx /etc/nginx/mime.types
    take redis /usr/bin/redis-server /usr/bin/redis-cli
    for program in initdb pg_ctl pg_dump pg_isready postgres psql; do
        take postgres "/usr/lib/postgresql/*/bin/$program"
    done
    take postgres /usr/share/postgresql '/usr/lib/postgresql/*/lib/plpgsql.so' '/usr/lib/postgresql/*/lib/dict_snowball.so' /usr/share/zoneinfo/UTC

    # Docker pushes to loopback without TLS. The kernel chooses the port.
    printf '%s\n' 'version: 0.1' "storage: {filesystem: {rootdirectory: '$work/registry'}}" 'http: {addr: "127.0.0.1:0"}' >"$work/registry.yml"
    programs=$(scripts/registry.sh)
    "$programs/docker-registry" serve "$work/registry.yml" >"$work/registry.log" 2>&1 &
    registry=$!
    timeout 60 sh -c "until grep -qs 'listening on' '$work/registry.log'; do sleep 0.2; done" || stop "$(cat "$work/registry.log")"
    address=$(sed -n 's/.*listening on \([0-9.:]*\).*/\1/p' "$work/registry.log")
    for image in $images; do
        name=$(repository "$image")
        docker build --quiet --target "$(basename "${image%:*}")" --tag "$address/$name" "$work/context" >"$work/build.log" 2>&1 ||
            stop "$(cat "$work/build.log")"
        docker push --quiet "$address/$name" >/dev/null
    done
    for image in $images; do
        docker rmi "$address/$(repository "$image")" >/dev/null
    done
    mkdir -p "${data%/*}"
    mv "$work/registry" "$data"
}

if [ ! -d "$data" ]; then
    work=$(mktemp -d)
    registry=
    trap '[ -z "$registry" ] || kill "$registry"; rm -rf --one-file-system "$work"' EXIT
    trap 'exit 130' INT TERM
    build >&2
fi
echo "$data"
