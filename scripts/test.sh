#!/bin/sh
# Runs every test of the workspace, or those that the arguments of `cargo nextest run` select.
set -eu
cd "$(dirname "$0")/.."
nextest=$(scripts/tool.sh cargo-nextest)
echo "==> building the binaries"
scripts/build-dev.sh --tests
echo "==> testing"
# Many tests wait for other processes, so a core has two slots (.config/nextest.toml).
export NEXTEST_TEST_THREADS="${NEXTEST_TEST_THREADS:-$(($(nproc) * 2))}"
"$nextest" nextest run --workspace "$@"
if [ $# = 0 ]; then
    echo "==> testing the examples in the documentation"
    ${CARGO:-cargo} test --workspace --doc --quiet
fi
