#!/bin/sh
# Builds the container images from `tepui`, `tepui-shim` and this host's libraries and tools, without a registry.
#   PROFILE=dev    uses the development build     SKIP_BUILD=1  does not compile first
#   FROM_DIR=DIR   uses the two binaries in DIR, such as the bin directory of an archive
set -eu
from=${FROM_DIR:+$(realpath "$FROM_DIR")}
cd "$(dirname "$0")/.."
umask 022
PATH=$PATH:/usr/sbin:/sbin
scripts/docker.sh
copy="cp"
if [ -z "$from" ]; then
    profile=${PROFILE:-release}
    case "$profile" in
    release) from=${CARGO_TARGET_DIR:-target}/release ;;
    dev) from=${CARGO_TARGET_DIR:-target}/debug ;;
    *) echo "images: invalid PROFILE '$profile'; expected release or dev" >&2; exit 2 ;;
    esac
    [ -n "${SKIP_BUILD:-}" ] || ${CARGO:-cargo} build --profile "$profile" --bin tepui --bin tepui-shim
    copy="install -s"
fi
for binary in tepui tepui-shim; do
    [ -x "$from/$binary" ] || { echo "images: $from/$binary is missing; build it, or set FROM_DIR" >&2; exit 1; }
done

missing=
for pair in busybox:busybox-static setpriv:util-linux curl:curl haproxy:haproxy keepalived:keepalived ip:iproute2; do
    command -v "${pair%:*}" >/dev/null || missing="$missing ${pair#*:}"
done
certificates=/etc/ssl/certs/ca-certificates.crt
[ -e $certificates ] || missing="$missing ca-certificates"
# shellcheck disable=SC2086 # One argument for each package.
[ -z "$missing" ] || scripts/packages.sh $missing

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
system=$work/cli/system

# add_libraries ROOT PROGRAM: copies the shared libraries of a program that the base image lacks.
add_libraries() {
    for library in $(ldd "$2" 2>/dev/null | grep -o '[[:space:]]/[^ ]*'); do
        # The image's linker does not search a directory that only this host's configuration names.
        case $library in
        /lib* | /usr/lib*) path=$library ;;
        *) path=/usr/lib/${library##*/} ;;
        esac
        [ -e "$system$path" ] || install -D "$library" "$1$path"
    done
}

# add_programs ROOT NAME...
add_programs() {
    root=$1
    shift
    for program; do
        install -D "$(command -v "$program")" "$root/usr/bin/$program"
        add_libraries "$root" "$root/usr/bin/$program"
    done
}

add_programs "$system" busybox curl setpriv
mkdir -p "$system/bin" "$system/var/lib"
mkdir -m 1777 "$system/tmp"
for applet in $({ busybox --list && echo busybox; } | sort -u); do
    ln -s ../usr/bin/busybox "$system/bin/$applet"
done
ln -s busybox "$system/usr/bin/env"
install -D -m 644 $certificates "$system$certificates"
printf '%s\n' root:x:0:0:root:/:/bin/sh tepui:x:65532:65532:tepui:/:/bin/sh nobody:x:65534:65534:nobody:/:/bin/sh >"$system/etc/passwd"
printf '%s\n' root:x:0: tepui:x:65532: nogroup:x:65534: >"$system/etc/group"

tepui=$work/cli/tepui
mkdir -p "$tepui/usr/bin"
for binary in tepui tepui-shim; do
    $copy "$from/$binary" "$tepui/usr/bin/"
    chmod 755 "$tepui/usr/bin/$binary"
    add_libraries "$system" "$from/$binary"
done
for server in master agent marathon chronos; do
    ln -s tepui "$tepui/usr/bin/tepui-$server"
done
for script in entrypoint healthcheck; do
    install -D "docker/$script.sh" "$tepui/usr/libexec/tepui/$script"
done
install -D -m 644 LICENSE "$tepui/usr/share/doc/tepui/LICENSE"
add_programs "$work/lb/root" haproxy keepalived ip
mkdir "$work/lb/root/run"

version=$("$from/tepui" --version | cut -d ' ' -f 2)
# build NAME FLAG...
build() {
    name=$1
    shift
    mkdir -p "$work/$name/empty"
    cp "docker/$name.Dockerfile" "$work/$name/Dockerfile"
    docker build --quiet --tag "tepui/$name:latest" --tag "tepui/$name:$version" "$@" "$work/$name" >"$work/$name.log" 2>&1 || {
        cat "$work/$name.log" >&2
        return 1
    }
    echo "images: tepui/$name:$version"
}

build cli --build-arg "VERSION=$version" --build-arg "REVISION=$(git rev-parse HEAD 2>/dev/null || true)"
builds=
for name in master agent marathon chronos dns consul lb; do
    build $name &
    builds="$builds $!"
done
status=0
for pid in $builds; do
    wait "$pid" || status=1
done
exit $status
