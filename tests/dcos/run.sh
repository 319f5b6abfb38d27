#!/bin/sh
# Runs the DC/OS CLI against real clusters. The CLI is installed into target/dcos-cli.
# TEPUI_BIN names a directory with binaries that are already built. Arguments go to unittest.
set -eu
cd "$(dirname "$0")/../.."
target=${CARGO_TARGET_DIR:-target}
venv=$target/dcos-cli
requirements=tests/dcos/requirements.txt

if ! cmp -s "$requirements" "$venv/requirements.txt"; then
    echo "==> installing the DC/OS CLI into $venv"
    rm -rf "$venv"
    # The system's Python: the CLI imports pkg_resources, whose pinned version fails on 3.12 or later.
    /usr/bin/python3 -m venv "$venv" || {
        scripts/packages.sh python3-venv
        /usr/bin/python3 -m venv "$venv"
    }
    "$venv/bin/pip" install --quiet --disable-pip-version-check --no-deps -r "$requirements"
    cp "$requirements" "$venv/requirements.txt"
fi
if [ -z "${TEPUI_BIN:-}" ]; then
    echo "==> building the binaries"
    scripts/build-dev.sh
    TEPUI_BIN=$target/debug
fi
TEPUI_BIN=$(realpath "$TEPUI_BIN") exec "$venv/bin/python" tests/dcos/test_cli.py "$@"
