#!/bin/sh
# Tests the archive, the deb and the rpm of `make dist`: their contents here, and their use on a host with systemd.
# Run as root. DIST names their directory, and OLD one with the binaries of the release that ran everything as root.
# PROFILE names the profile that `make dist` had, if that was not release.
set -eu
cd "$(dirname "$0")/../../.."
. scripts/lib.sh
archive=$(dist_file 'tepui-[0-9]*.tar.gz')
symbols=$(dist_file 'tepui-symbols-*')
deb=$(dist_file '*.deb')
rpm=$(dist_file '*.rpm')
release=343276d
host=packages-$$
work=$(mktemp -d)
trap 'tests/deploy/hosts.sh down "$host"; rm -rf "$work"' EXIT
trap 'exit 130' INT TERM

echo "==> checksums and linters"
for tool in lintian rpmlint rpm patchelf; do
    need_program $tool
done
(cd "${deb%/*}" && sha256sum --check --quiet SHA256SUMS)
lintian --allow-root --fail-on error --display-level '>=error' "$deb"
rpmlint "$rpm" >"$work/rpmlint" || stop "$(grep ' E: ' "$work/rpmlint")"
[ "$(rpm -qp --qf '%{PAYLOADCOMPRESSOR}' "$rpm")" = gzip ] || stop "CentOS 7 may be unable to unpack the rpm"

echo "==> size and libraries"
for download in "$archive" "$deb" "$rpm"; do
    bytes=$(wc -c <"$download")
    echo "${download##*/}: $bytes bytes"
    # Other profiles are not optimized, and are not shipped.
    [ "${PROFILE:-release}" != release ] || [ "$bytes" -le 60000000 ] || stop "${download##*/} is larger than 60 MB"
done
files=$work/files
mkdir -p "$files/archive" "$files/rpm" "$files/old" "$files/glibc"
cp "$archive" "$files/tepui.tar.gz"
cp "$deb" "$files/tepui.deb"
tar -C "$files/archive" --strip-components=1 -xzf "$files/tepui.tar.gz"
dpkg-deb --extract "$files/tepui.deb" "$files/deb"
rpm --root "$files/rpm" --install --nodeps --noscripts "$rpm" 2>"$work/rpm" || stop "$(cat "$work/rpm")"
for tree in archive deb/usr rpm/usr; do
    [ -s "$files/$tree/share/java/tepui-mesos-driver.jar" ] || stop "$tree lacks the JVM driver"
    tests/deploy/packages/protos.sh "$files/$tree"
    objdump -p "$files/$tree/bin/tepui" "$files/$tree/bin/tepui-shim" >"$work/headers"
    newest=$(sed -n 's/.* GLIBC_\([0-9.]*\)$/\1/p' "$work/headers" | sort -V | tail -n 1)
    printf '%s\n' "$newest" 2.17 | sort -VC || stop "$tree needs glibc $newest"
    ! grep -E 'RPATH|RUNPATH|NEEDED' "$work/headers" | grep -vE ' (lib(c|m|dl|rt|pthread|util)\.so|ld-linux)' ||
        stop "$tree needs more than glibc"
done
for library in 'ld-linux*' libc.so.6 libm.so.6 libdl.so.2 librt.so.1 libpthread.so.0 libutil.so.1 'libnss_files.so.2'; do
    # shellcheck disable=SC2086 # A pattern.
    cp -L "$(scripts/portable-toolchain.sh)"/*/sysroot/lib64/$library "$files/glibc"
done
# Not `ld.so PROGRAM`: started that way, this version runs the program's constructors twice.
for program in tepui tepui-shim; do
    cp "$files/archive/bin/$program" "$files/glibc"
    patchelf --set-interpreter "/opt/test/glibc/$(basename "$files"/glibc/ld-linux*)" \
        --force-rpath --set-rpath /opt/test/glibc "$files/glibc/$program"
done

old=${OLD:-$(scripts/build-release.sh $release)}
for program in tepui tepui-master tepui-agent tepui-shim tepui-marathon tepui-chronos; do
    install -D -s "$old/$program" "$files/old/bin/$program"
done
mkdir -p "$files/old/lib/systemd/system"
for unit in tepui-master tepui-agent tepui-marathon tepui-chronos; do
    git show "$release:packaging/$unit.service" | sed 's|@PREFIX@|/usr/local|' >"$files/old/lib/systemd/system/$unit.service"
done
ldd "$old/tepui" | sed -nE 's/.*lib(rocksdb|snappy|gflags).* => ([^ ]*) .*/\2/p' | xargs cp -L -t "$files/old/lib"

need_test_hosts
tests/deploy/hosts.sh up "$host" "$host" >/dev/null
cp tests/deploy/packages/on-host.sh tests/deploy/packages/symbols.sh "$files"
cp "$symbols" "$files/symbols.tar.gz"
docker cp "$files" "$host:/opt/test"
docker exec "$host" /opt/test/symbols.sh /opt/test/deb/usr/bin /opt/test/symbols.tar.gz
docker exec "$host" /opt/test/on-host.sh
echo "packages: all checks passed"
