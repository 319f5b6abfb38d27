#!/bin/sh
# Runs the tests of the workspace: all but the slow ones, only those (--slow), or those that the arguments of
# `cargo nextest run` select.
set -eu
cd "$(dirname "$0")/.."
nextest=$(scripts/tool.sh cargo-nextest)
echo "==> building the binaries"
scripts/build-dev.sh --tests
echo "==> testing"
# Many tests wait for other processes, so a core has two slots (.config/nextest.toml).
export NEXTEST_TEST_THREADS="${NEXTEST_TEST_THREADS:-$(($(nproc) * 2))}"
# These inject random faults for minutes, build images, or install and run third-party programs.
slow='package(tepui-tests) & test(/^(groups::crashes::|torture::|images::|prometheus::|zookeeper::|teams::keycloak::|route_certificates::acme_|chronos_clients::chronos_python_)/)'
case ${1:-} in
"")
    "$nextest" nextest run --workspace -E "not ($slow)"
    echo "==> testing the examples in the documentation"
    ${CARGO:-cargo} test --workspace --doc --quiet
    echo "==> the slow tests were skipped; to run them: make test-slow"
    ;;
--slow) "$nextest" nextest run --workspace -E "$slow" ;;
*) "$nextest" nextest run --workspace "$@" ;;
esac
