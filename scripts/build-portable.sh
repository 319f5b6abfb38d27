#!/bin/sh
# Builds `tepui` and `tepui-shim` into target/portable, linked so that they need only glibc 2.17.
# Arguments go to `cargo build`.
set -eu
cd "$(dirname "$0")/.."
toolchain=$(scripts/portable-toolchain.sh)
compiler=$toolchain/bin/portable-cc
linker_variable=CARGO_TARGET_$(uname -m | tr '[:lower:]' '[:upper:]')_UNKNOWN_LINUX_GNU_LINKER
exec env CC="$compiler" "$linker_variable=$compiler" CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-target}/portable" \
    scripts/build.sh --locked -p tepui-cli -p tepui-shim --bin tepui --bin tepui-shim "$@"
