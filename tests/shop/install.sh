#!/bin/sh
# Installs the programs of the test's images into a directory, unless they are there: `install.sh DIRECTORY`.
# DIRECTORY/servers and DIRECTORY/etcd-VERSION become root file systems; see images.sh.
set -eu
cd "$(dirname "$0")"
prefix=$1
requirements=../../examples/shop/web/requirements.txt

recipe=$(cat install.sh "$requirements" | sha256sum)
[ "$(cat "$prefix/recipe" 2>/dev/null)" != "$recipe" ] || exit 0
command -v micromamba >/dev/null 2>&1 || {
    echo "shop: micromamba is missing; it installs PostgreSQL, Redis, nginx and etcd" >&2
    exit 1
}
echo "==> installing PostgreSQL, Redis, nginx, Python and etcd into $prefix"
umask 022
rm -rf "$prefix"

root=$prefix/servers
mkdir -p "$root/etc" "$root/tmp"
chmod 1777 "$root/tmp"
printf '%s:x:%s:%s::/tmp:/bin/sh\n' root 0 0 postgres 999 999 nobody 65534 65534 >"$root/etc/passwd"
printf '%s:x:%s:\n' root 0 postgres 999 nogroup 65534 >"$root/etc/group"
# conda-forge's programs use the system's C library.
libc=$(ldd /bin/ls | awk '/libc\.so/ { print $3 }')
cp -L --parents "$(ldd /bin/ls | awk '/ld-linux/ { print $1 }')" "$root"
for name in c m dl rt pthread resolv util; do
    cp -L --parents "${libc%/*}/lib$name".so.? "$root"
done
micromamba create -y -q -p "$root/opt/conda" --relocate-prefix /opt/conda -c conda-forge \
    postgresql=17 redis-server=7.4 nginx=1.30 python=3.15 pip
PIP_ROOT_USER_ACTION=ignore "$root/opt/conda/bin/python" -m pip --quiet --disable-pip-version-check install -r "$requirements"
rm -rf "$root/opt/conda/include" "$root"/opt/conda/lib/*.a

# conda-forge has no later etcd.
for version in 3.4.15 3.4.16; do
    mkdir -p "$prefix/etcd-$version/usr/local/bin"
    micromamba create -y -q -p "$prefix/conda" -c conda-forge "etcd=$version"
    cp "$prefix/conda/bin/etcd" "$prefix/conda/bin/etcdctl" "$prefix/etcd-$version/usr/local/bin"
    rm -rf "$prefix/conda"
done
echo "$recipe" >"$prefix/recipe"
