#!/bin/sh
# Packs a build as an archive, a deb and an rpm, with its symbols and checksums (`make dist`).
# Usage: [BUILT=DIR] [REVISION=N] [MAINTAINER='Name <address>'] scripts/package.sh [--test-deb] [OUT_DIR]
# DIR holds tepui and tepui-shim. The unpacked archive stays in OUT_DIR.
# --test-deb takes seconds: it packs target/debug into target/test-deb, as an uncompressed deb without the JVM driver
# or the manual, and prints its path. The tests on hosts take that as DEB.
set -eu
umask 022
checkout=$(cd "$(dirname "$0")/.." && pwd)
only_deb=
[ "${1:-}" != --test-deb ] || { only_deb=1 && shift; }
out=${1:+$(realpath -m "$1")}
BUILT=${BUILT:+$(realpath -m "$BUILT")}
cd "$checkout"
. scripts/lib.sh
if [ -n "$only_deb" ]; then
    : "${out:=$target/test-deb}" "${BUILT:=$target/debug}"
else
    : "${out:=$target/dist}" "${BUILT:=$target/portable/release}"
fi
export BUILT

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
revision=${REVISION:-1}
maintainer=${MAINTAINER:-Tepui maintainers <maintainers@tepui.invalid>}
machine=$(uname -m)
case $machine in x86_64) arch=amd64 ;; aarch64) arch=arm64 ;; *) arch=$machine ;; esac
name=tepui-$version-linux-$machine
symbols=tepui-symbols-$version-linux-$machine.tar.gz
deb=tepui_$version-${revision}_$arch.deb
rpm=tepui-$version-$revision.$machine.rpm

nfpm=$(scripts/deploy-tools.sh nfpm)/nfpm
mkdir -p "$out"
work=$(mktemp -d "$out/.package.XXXXXX")
trap 'rm -rf "$work"' EXIT

build_jars() {
    jar=$target/jvm/tepui-mesos-driver.jar
    if [ ! -f "$jar" ] || [ -n "$(find clients/java proto -name target -prune -o -type f -newer "$jar" -print)" ]; then
        scripts/jvm.sh >/dev/null
    fi
}

# lay_out PREFIX: installs everything below $work/PREFIX.
lay_out() {
    DESTDIR=$work PREFIX=$1 scripts/install.sh >/dev/null
    [ -z "$only_deb" ] || return 0
    install -D -m 644 -t "$work$1/share/java" "$target"/jvm/*.jar
    cp -R --no-preserve=mode "$target/docs/site" "$work$1/share/tepui/manual"
}

# Packs the symbols that install.sh strips, under the paths at which backtraces and debuggers look for them.
pack_symbols() {
    set --
    for program in tepui tepui-shim; do
        id=$(readelf --notes "$BUILT/$program" | sed -n 's|^ *Build ID: \(..\)|\1/|p')
        [ -n "$id" ] || stop "$BUILT/$program has no build ID; link it with -Wl,--build-id"
        file=usr/lib/debug/.build-id/$id.debug
        mkdir -p "$work/symbols/${file%/*}"
        objcopy --only-keep-debug "$BUILT/$program" "$work/symbols/$file"
        set -- "$@" "$file"
    done
    # The archive has no directories, so that unpacking it changes none of the host's.
    tar -C "$work/symbols" --owner=0 --group=0 --mode=644 -czf "$work/$symbols" "$@"
}

# fill FILE: prints a file of packaging/ with the values of this build.
fill() {
    sed "s|@VERSION@|$version|; s|@REVISION@|$revision|; s|@MACHINE@|$machine|; s|@ARCH@|$arch|; s|@NAME@|$name|
        s|@GLIBC@|$glibc|; s|@MAINTAINER@|$(printf %s "$maintainer" | sed 's/[&|\\]/\\&/g')|" "packaging/$1"
}

glibc=$(objdump -p "$BUILT/tepui" "$BUILT/tepui-shim" | sed -n 's/.* GLIBC_\([0-9.]*\)$/\1/p' | sort -uV | tail -n 1)
if [ -z "$only_deb" ]; then
    build_jars
    scripts/docs.sh --site >/dev/null
    pack_symbols
    lay_out /usr/local
    fill README >"$work/usr/local/README"
    rm -rf "${out:?}/$name"
    mv "$work/usr/local" "$out/$name"
fi

lay_out /usr
gzip -9n "$work"/usr/share/man/man1/*
mv "$work/usr/share/doc/tepui/LICENSE" "$work/usr/share/man/man1" "$work"
rm -r "$work/usr/share/doc" "$work/usr/share/man"
# A package creates the users when it is installed.
rm "$work/usr/lib/systemd/system/tepui-users.service"
sed -i 's/ tepui-users.service//' "$work"/usr/lib/systemd/system/*
cp packaging/copyright packaging/postinstall packaging/preremove packaging/postremove "$work"
fill nfpm.yaml >"$work/nfpm.yaml"
rocksdb=$(rocksdb_package "$BUILT/tepui")
[ -z "$rocksdb" ] || sed -i "s/\"libc6 /$rocksdb, &/" "$work/nfpm.yaml"
# An rpm marks each page as documentation, a type that nfpm leaves out of a deb.
for page in "$work"/man1/*; do
    page=man1/${page##*/}
    echo "  - { src: $page, dst: /usr/share/man/$page, packager: deb }"
    echo "  - { src: $page, dst: /usr/share/man/$page, packager: rpm, type: doc }"
done >>"$work/nfpm.yaml"
cat >"$work/changelog.yaml" <<END
- semver: $version-$revision
  date: $(date -u -d "@${SOURCE_DATE_EPOCH:-$(date +%s)}" +%FT%TZ)
  packager: "$maintainer"
  deb: { urgency: medium, distributions: [stable] }
  changes: [{ note: Release $version. }]
END

cd "$work"
if [ -n "$only_deb" ]; then
    sed -i 's/compression: gzip/compression: none/' nfpm.yaml
    "$nfpm" package --packager deb --target "$deb" >/dev/null
    mv "$deb" "$out"
    echo "$out/$deb"
    exit
fi
tar -C "$out" --owner=0 --group=0 -czf "$name.tar.gz" "$name" &
archiving=$!
"$nfpm" package --packager deb --target "$deb" >/dev/null
"$nfpm" package --packager rpm --target "$rpm" >/dev/null
wait "$archiving"
# rpmlint looks for this file beside the package.
cp "$checkout/packaging/tepui.rpmlintrc" "$out"
sha256sum "$name.tar.gz" "$deb" "$rpm" "$symbols" >SHA256SUMS
for file in "$name.tar.gz" "$deb" "$rpm" "$symbols" SHA256SUMS; do
    mv "$file" "$out"
    echo "$out/$file ($(du -h "$out/$file" | cut -f 1))"
done
