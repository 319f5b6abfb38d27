#!/bin/sh
# Prints the path of Consul: CONSUL, the one in PATH, or else one that it installs from conda-forge.
set -eu
prefix=$(cd "$(dirname "$0")/../.." && pwd)/target/consul
if [ -z "${CONSUL:-}" ] && ! CONSUL=$(command -v consul); then
    CONSUL=$prefix/bin/consul
    [ -x "$CONSUL" ] || micromamba create -qy -p "$prefix" -c conda-forge consul >&2 || {
        echo "Consul is missing; add it to PATH, set CONSUL to its path, or install micromamba" >&2
        exit 1
    }
fi
realpath "$CONSUL"
