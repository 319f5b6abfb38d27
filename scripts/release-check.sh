#!/bin/sh
# Runs `make dist` once, and then the given make targets against its binaries (`make release-check`).
# Results are kept for each state of the sources, so a second run repeats only what failed or did not finish.
set -eu
cd "$(dirname "$0")/.."
. scripts/lib.sh
results=$target/release-check/$(sources_digest)

# Results hold only for the packages that they were obtained with.
if ! cmp -s "$target/dist/SHA256SUMS" "$results/SHA256SUMS"; then
    rm -rf "$results" "$target/dist"
    scripts/run-steps.sh "$results" dist
    cp "$target/dist/SHA256SUMS" "$results"
fi
TEPUI_BIN=$(realpath -e "$target"/dist/tepui-*-linux-*/bin)
export TEPUI_BIN
exec scripts/run-steps.sh "$results" dist "$@"
