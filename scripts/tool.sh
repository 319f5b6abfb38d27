#!/bin/sh
# Prints the path of a development tool, after installing it into the user's cache if it is not there.
# Usage: scripts/tool.sh cargo-nextest|mdbook
# The tool comes from conda-forge. Without micromamba, cargo compiles it, which takes a few minutes once.
set -eu
tool=${1:-}
case $tool in
cargo-nextest) version=0.9.132 ;;
mdbook) version=0.5.2 ;;
*)
    echo "tool: unknown tool '$tool'; expected cargo-nextest or mdbook" >&2
    exit 1
    ;;
esac
prefix=${XDG_CACHE_HOME:-$HOME/.cache}/tepui/$tool-$version

if [ ! -x "$prefix/bin/$tool" ]; then
    echo "==> installing $tool $version into $prefix"
    rm -rf "$prefix"
    if ! command -v micromamba >/dev/null || ! micromamba create -y -q -p "$prefix" -c conda-forge "$tool=$version"; then
        # An optimized build takes several times as long, and saves only seconds in a run.
        CARGO_PROFILE_DEV_DEBUG=0 "${CARGO:-cargo}" install --locked --debug --root "$prefix" "$tool@$version"
    fi
fi >&2
echo "$prefix/bin/$tool"
