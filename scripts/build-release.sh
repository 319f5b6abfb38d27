#!/bin/sh
# Builds a release from git history and prints the directory of its binaries.
# Usage: scripts/build-release.sh [--deb] [COMMIT]     (default: the last line of tests/releases/releases.txt)
# With --deb, it packs them with the release's own scripts and units, and prints the path of the deb.
# Both are cached in target/releases. With TEPUI_RELEASES=DIRECTORY nothing is compiled: the prebuilt binaries in
# DIRECTORY/COMMIT are used, and the deb is DIRECTORY/COMMIT.deb.
set -eu
cd "$(dirname "$0")/.."
. scripts/lib.sh
wants_deb=
[ "${1:-}" != --deb ] || { wants_deb=1 && shift; }
release=${1:-$(tail -n 1 tests/releases/releases.txt)}
cache=$(realpath -m "${TEPUI_RELEASES:-$target/releases}")
binaries=$cache/$release

# unpack DIRECTORY: puts the release's source there.
unpack() {
    git cat-file -e "$release^{commit}" || stop "$release is not in this clone's history; run: git fetch --unshallow"
    mkdir -p "$1"
    git archive "$release" | tar -x -C "$1"
}

compile() {
    [ -z "${TEPUI_RELEASES:-}" ] || stop "$binaries is missing; put the binaries there, or unset TEPUI_RELEASES to build them"
    # Kept after a failure, so that the next attempt resumes the build.
    source=$cache/$release.build
    unpack "$source"
    # Releases without our own librocksdb-sys generate its bindings with libclang.
    if [ ! -d "$source/replication/librocksdb-sys" ] && ! dpkg -s clang libclang-dev >/dev/null 2>&1; then
        ! command -v dpkg >/dev/null || scripts/packages.sh clang libclang-dev
    fi
    programs="tepui tepui-master tepui-agent tepui-shim"
    [ ! -d "$source/frameworks/marathon" ] || programs="$programs tepui-marathon tepui-chronos"
    set --
    for program in $programs; do
        set -- "$@" --bin "$program"
    done
    echo "==> building release $release" >&2
    (
        cd "$source"
        CARGO_TARGET_DIR=target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 "${CARGO:-cargo}" build --locked "$@" >&2
        mkdir -p binaries
        for program in $programs; do
            cp "target/debug/$program" binaries/
        done
    )
    mv "$source/binaries" "$binaries"
    rm -rf "$source"
}

pack() {
    echo "==> packing release $release"
    source=$cache/$release.pack
    unpack "$source"
    # No upgrade test loads the JVM driver, so it is not built.
    mkdir -p "$source/target/jvm"
    touch "$source/target/jvm/tepui-mesos-driver.jar"
    # Unlike those of `make dist`, these binaries use the system's RocksDB.
    rocksdb=$(rocksdb_package "$binaries/tepui")
    [ -z "$rocksdb" ] || sed -i "s/depends: \[\"libc6/depends: [$rocksdb, \"libc6/" "$source/packaging/nfpm.yaml"
    BUILT=$binaries CARGO_TARGET_DIR=target "$source/scripts/package.sh" >/dev/null
    mv "$source"/target/dist/*.deb "$binaries.deb"
    rm -rf "$source"
}

[ -d "$binaries" ] || compile
if [ -n "$wants_deb" ]; then
    [ -f "$binaries.deb" ] || pack >&2
    echo "$binaries.deb"
else
    echo "$binaries"
fi
