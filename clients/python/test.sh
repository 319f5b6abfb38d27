#!/bin/sh
# Installs the Python package into target/python-client, and tests it and the gRPC API against real clusters.
# Usage: clients/python/test.sh [--slow] [-k WORD]
# --slow runs the other tests instead: 1,000 tasks through leader failures, 20,000 agents, and the Go example.
# TEPUI_BIN names a directory with binaries that are already built; --slow builds tepui-bench unless it is there, or in TEPUI_BENCH.
# KEEP=1 keeps each test's logs.
set -eu
cd "$(dirname "$0")/../.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
venv=$target/python-client
requirements=clients/python/tests/requirements.txt
export PIP_DISABLE_PIP_VERSION_CHECK=1

tests=clients/python/tests
if [ "${1:-}" = --slow ]; then
    shift
    tests=clients/python/tests/slow
    command -v go >/dev/null 2>&1 || {
        echo "clients/python/test.sh: go is missing; install Go 1.27 or newer" >&2
        exit 1
    }
    command -v protoc >/dev/null 2>&1 || scripts/packages.sh protobuf-compiler
fi
command -v openssl >/dev/null 2>&1 || scripts/packages.sh openssl

if ! cmp -s "$requirements" "$venv/requirements.txt"; then
    echo "==> installing gRPC into $venv"
    rm -rf "$venv"
    python3 -m venv "$venv" || {
        scripts/packages.sh python3-venv
        python3 -m venv "$venv"
    }
    "$venv/bin/pip" install --quiet -r "$requirements"
    cp "$requirements" "$venv/requirements.txt"
fi
echo "==> installing clients/python"
"$venv/bin/pip" install --quiet --force-reinstall --no-deps ./clients/python
if [ -z "${TEPUI_BIN:-}" ]; then
    echo "==> building the binaries"
    scripts/build-dev.sh
    TEPUI_BIN=$target/debug
elif [ "$tests" != clients/python/tests ] && [ ! -x "${TEPUI_BENCH:-$TEPUI_BIN/tepui-bench}" ]; then
    echo "==> building tepui-bench"
    scripts/build-dev.sh
    export TEPUI_BENCH="$target/debug/tepui-bench"
fi
TEPUI_BIN=$(realpath "$TEPUI_BIN") PYTHONPATH=$PWD/clients/python/tests \
    exec "$venv/bin/python" -Bu -W default -W ignore::ResourceWarning -m unittest discover -v -s "$tests" "$@"
