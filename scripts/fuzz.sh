#!/bin/sh
# Runs every fuzz target for some seconds on its committed corpus; an input that fails is kept
# below target/fuzz and named. SECONDS_EACH and TARGETS choose. Coverage is LLVM's own, which any
# compiler can add: no nightly toolchain and no cargo-fuzz are needed.
set -eu
cd "$(dirname "$0")/.."
each=${SECONDS_EACH:-60}
host=$(rustc -vV | sed -n 's/^host: //p')
coverage="-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4
-Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table
-Cllvm-args=-sanitizer-coverage-trace-compares -Ccodegen-units=16"
folder=$PWD/target/fuzz
echo "==> building the targets"
# With --target the flags are not for build scripts, which nobody fuzzes.
RUSTFLAGS=$(echo $coverage) ${CARGO:-cargo} build -p tepui-fuzz --features libfuzzer --profile fuzz \
    --target "$host" --target-dir "$folder" --bins
for target in ${TARGETS:-$(ls fuzz/fuzz_targets | sed 's/\.rs$//')}; do
    found=$folder/$target
    mkdir -p "$found/corpus"
    echo "==> $target, $each s"
    "$folder/$host/fuzz/$target" "$found/corpus" "fuzz/corpus/$target" \
        -max_total_time="$each" -artifact_prefix="$found/" -timeout=10 -rss_limit_mb=2048 \
        -max_len=65536 >"$found/log" 2>&1 || {
        tail -n 60 "$found/log"
        echo "$target failed: the input is in $found, the full log in $found/log" >&2
        exit 1
    }
done
echo "==> no failures; inputs that increased coverage are in $folder/*/corpus"
