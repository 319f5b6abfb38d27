#!/bin/sh
# Runs the tests of images without the Docker engine, including those that `make test` leaves out.
set -eu
cd "$(dirname "$0")/.."
command -v skopeo >/dev/null || scripts/packages.sh skopeo
# Installing the package would start a registry on all of the host's addresses.
registry=$(realpath -m "${CARGO_TARGET_DIR:-target}/docker-registry")
if [ ! -x "$registry/usr/bin/docker-registry" ]; then
    mkdir -p "$registry"
    (cd "$registry" && apt-get update -qq && apt-get download docker-registry && dpkg -x ./*.deb .)
fi
PATH=$registry/usr/bin:$PATH exec scripts/test.sh --run-ignored all -E 'test(/^images::|native_images/)' "$@"
