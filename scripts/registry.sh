#!/bin/sh
# Prints a directory with Debian's docker-registry, for tests. The package is only unpacked: installing it would start
# a registry on all of the host's addresses.
set -eu
cd "$(dirname "$0")/.."
directory=$(realpath -m "${CARGO_TARGET_DIR:-target}/docker-registry")
if [ ! -x "$directory/usr/bin/docker-registry" ]; then
    mkdir -p "$directory"
    (cd "$directory" && apt-get update -qq && apt-get download docker-registry && dpkg -x ./*.deb .) >&2
fi
echo "$directory/usr/bin"
