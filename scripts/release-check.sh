#!/bin/sh
# Runs `make dist` once, and then the given make targets against its binaries (`make release-check`).
# Results are kept for each state of the sources, so a second run repeats only what failed or did not finish.
set -eu
cd "$(dirname "$0")/.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
commit=$(git rev-parse HEAD)
sources=$({
    echo "${PROFILE:-release}"
    echo "$commit"
    git diff HEAD
    git ls-files -z --others --exclude-standard | xargs -0 -r sha256sum
} | sha256sum | cut -c 1-12)
results=$target/release-check/$sources

# Results hold only for the packages that they were obtained with.
if ! cmp -s "$target/dist/SHA256SUMS" "$results/SHA256SUMS"; then
    rm -rf "$results" "$target/dist"
    scripts/run-steps.sh "$results" dist
    cp "$target/dist/SHA256SUMS" "$results"
fi
TEPUI_BIN=$(realpath -e "$target"/dist/tepui-*-linux-*/bin)
export TEPUI_BIN
exec scripts/run-steps.sh "$results" dist "$@"
