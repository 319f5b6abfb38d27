#!/bin/sh
# Puts what was built below $DESTDIR$PREFIX (`make install`). With --check, it only says whether it can write there.
# It takes tepui and tepui-shim from the directory BUILT, or else from the build of PROFILE (release).
set -eu
cd "$(dirname "$0")/.."
prefix=${PREFIX:-/usr/local}
case $prefix in /*) ;; *) prefix=$(pwd)/$prefix ;; esac
root=${DESTDIR:-}$prefix
case ${PROFILE:-release} in dev) folder=debug ;; *) folder=${PROFILE:-release} ;; esac
built=${BUILT:-${CARGO_TARGET_DIR:-target}/$folder}

stop() {
    echo "install: $*" >&2
    exit 1
}

# Who builds need not be who may write there, and root often has no cargo: sudo does the copying.
writable() {
    mkdir -p "$root" 2>/dev/null && [ -w "$root" ]
}
sudo_helps() {
    [ "$(id -u)" != 0 ] && command -v sudo >/dev/null 2>&1 && { [ -t 0 ] || sudo -n true 2>/dev/null; }
}

# configure MODE SOURCE TARGET: installs a file of packaging/ that names the prefix.
configure() {
    sed "s|@PREFIX@|$prefix|" "packaging/$2" | install -D -m "$1" /dev/stdin "$root/$3"
}

umask 022
writable || sudo_helps || stop "cannot write to $root; choose another directory: make install PREFIX=\$HOME/.local"
[ "${1:-}" != --check ] || exit 0
if ! writable; then
    echo "install: using sudo to copy into $root"
    exec sudo env "PATH=$PATH" "PREFIX=$prefix" "DESTDIR=${DESTDIR:-}" "BUILT=$built" scripts/install.sh
fi

# Each name is replaced by a rename, so a running agent always finds a complete shim.
for binary in tepui tepui-shim; do
    [ -f "$built/$binary" ] || stop "$built/$binary is missing; run make install or make dist"
    install -D -s -m 755 "$built/$binary" "$root/bin/.$binary.new"
    mv -f "$root/bin/.$binary.new" "$root/bin/$binary"
done
for server in master agent marathon chronos; do
    ln -sf tepui "$root/bin/.tepui-$server.new"
    mv -f "$root/bin/.tepui-$server.new" "$root/bin/tepui-$server"
done

share=$root/share
mkdir -p "$share/bash-completion/completions" "$share/zsh/site-functions" "$share/fish/vendor_completions.d" "$share/man/man1"
"$built/tepui" completions bash >"$share/bash-completion/completions/tepui"
"$built/tepui" completions zsh >"$share/zsh/site-functions/_tepui"
"$built/tepui" completions fish >"$share/fish/vendor_completions.d/tepui.fish"
"$built/tepui" manual "$share/man/man1"
install -D -m 644 LICENSE "$share/doc/tepui/LICENSE"
install -D -m 644 -t "$share/tepui/autoscaler" deploy/autoscaler/*.py deploy/autoscaler/*.toml deploy/autoscaler/README.md
install -D -m 644 -t "$share/tepui/autoscaler/terraform" deploy/autoscaler/terraform/main.tf
# The public APIs, in the layout that their imports expect.
for api in mesos/v1 mesos/v1/agent mesos/v1/allocator mesos/v1/executor mesos/v1/maintenance mesos/v1/master mesos/v1/quota \
    mesos/v1/scheduler tepui/operator/v1 tepui/scheduler/v1 tepui/state/v1 tepui/task/v1; do
    install -D -m 644 -t "$share/tepui/proto/$api" "proto/proto/$api"/*.proto
done

for unit in packaging/*.service; do
    configure 644 "${unit#*/}" "lib/systemd/system/${unit#*/}"
done
configure 644 sysusers.conf lib/sysusers.d/tepui.conf
configure 755 create-users lib/tepui/create-users

echo "installed in $root: bin/tepui, tepui-master, tepui-agent, tepui-shim, tepui-marathon, tepui-chronos; completions; manual pages; systemd units; example providers; .proto files"
case ":$PATH:${DESTDIR:+:$prefix/bin:}" in
*":$prefix/bin:"*) ;;
*) echo "$prefix/bin is not in your PATH; add it with: export PATH=$prefix/bin:\$PATH" ;;
esac
