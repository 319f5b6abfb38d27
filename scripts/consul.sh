#!/bin/sh
# Prints the absolute path of Consul. It comes from the variable CONSUL or from PATH, or else is installed into target/consul.
set -eu
cd "$(dirname "$0")/.."

prefix=$(realpath -m "${CARGO_TARGET_DIR:-target}/consul")
if [ -n "${CONSUL:-}" ]; then
    consul=$(command -v "$CONSUL") && [ -x "$consul" ] || {
        echo "consul: CONSUL is '$CONSUL', which is not a program; set it to the path of Consul, or unset it" >&2
        exit 1
    }
elif ! consul=$(command -v consul); then
    consul=$prefix/bin/consul
    if [ ! -x "$consul" ]; then
        command -v micromamba >/dev/null 2>&1 || {
            echo "consul: Consul is missing; add it to PATH, set CONSUL to its path, or install micromamba" >&2
            exit 1
        }
        echo "==> installing Consul into $prefix" >&2
        micromamba create -y -q -p "$prefix" -c conda-forge consul >&2
    fi
fi
realpath "$consul"
