#!/bin/sh
# Which lines of the machines, drivers and allocator the simulator reaches, and what no seed does:
# every scenario, then the seeds that the arguments name as for `tepui-sim run`.
# LLVM_PROFDATA and LLVM_COV name LLVM's tools where they are not called as Debian calls them.
set -eu
cd "$(dirname "$0")/.."
cargo=${CARGO:-cargo}
profdata=${LLVM_PROFDATA:-llvm-profdata-19}
cov=${LLVM_COV:-llvm-cov-19}
sources="agent/machine/src master/allocator/src master/machine/src master/replication/node/src
    scheduler-api/machine/src lib/state/src"

target=${CARGO_TARGET_DIR:-$PWD/target}/coverage
mkdir -p "$target/profiles"
rm -f "$target"/profiles/*
# A file for each process.
export LLVM_PROFILE_FILE="$target/profiles/%p.profraw"

# Tools older than the compiler may not read what its programs write.
echo 'fn main() {}' | ${RUSTC:-rustc} --crate-name try -C instrument-coverage -o "$target/try" -
"$target/try"
if ! { "$profdata" merge -o "$target/profile" "$target"/profiles/* &&
    "$cov" report "$target/try" -instr-profile="$target/profile"; } >"$target/log" 2>&1; then
    echo "coverage: $profdata and $cov cannot read this rustc's coverage data ($(head -n 1 "$target/log"))" >&2
    echo "coverage: set LLVM_PROFDATA and LLVM_COV to newer versions" >&2
    exit 1
fi

# The workspace's crates alone are counted: the others would only be slower. Compiling for the last
# bit of speed would take longer than the seeds.
printf '#!/bin/sh\nexec "$@" -C instrument-coverage\n' >"$target/rustc"
chmod +x "$target/rustc"
RUSTC_WORKSPACE_WRAPPER="$target/rustc" CARGO_TARGET_DIR="$target" \
    $cargo build --release --config profile.release.opt-level=1 -p tepui-sim
rm -f "$target"/profiles/*

failed=0
simulate() {
    "$target/release/tepui-sim" "$@" >"$target/log" || failed=1
    grep FAILED "$target/log" || tail -n 1 "$target/log"
}
simulate scenarios
simulate run --no-shrink "$@"

"$profdata" merge -sparse -o "$target/profile" "$target"/profiles/*
# shellcheck disable=SC2086
files=$(find $sources -name '*.rs' | sort | sed "s|^|$PWD/|")
# shellcheck disable=SC2086
"$cov" report "$target/release/tepui-sim" -instr-profile="$target/profile" $files |
    awk 'NF > 9 { printf "%8s %8s  %s\n", $4, $10, $1 }'
# shellcheck disable=SC2086
"$cov" show "$target/release/tepui-sim" -instr-profile="$target/profile" \
    --show-line-counts --show-instantiations=false $files |
    awk -v root="$PWD" -f scripts/coverage.awk sim/unreached.txt -
exit "$failed"
