#!/bin/sh
# Builds a release from git history and prints the directory of its binaries.
# Usage: scripts/build-release.sh [COMMIT]     (default: the last line of tests/releases/releases.txt)
# Binaries are cached in target/releases/COMMIT. With TEPUI_RELEASES=DIRECTORY nothing is built: the prebuilt
# binaries in DIRECTORY/COMMIT are used.
set -eu
cd "$(dirname "$0")/.."
release=${1:-$(tail -n 1 tests/releases/releases.txt)}
cache=$(realpath -m "${TEPUI_RELEASES:-${CARGO_TARGET_DIR:-target}/releases}")
binaries=$cache/$release

if [ ! -d "$binaries" ]; then
    [ -z "${TEPUI_RELEASES:-}" ] || {
        echo "build-release: $binaries is missing; put the binaries there, or unset TEPUI_RELEASES to build them" >&2
        exit 1
    }
    git cat-file -e "$release^{commit}" || {
        echo "build-release: $release is not in this clone's history; run: git fetch --unshallow" >&2
        exit 1
    }
    # Kept after a failure, so that the next attempt resumes the build.
    source=$cache/$release.build
    mkdir -p "$source"
    git archive "$release" | tar -x -C "$source"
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
fi
echo "$binaries"
