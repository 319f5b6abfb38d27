#!/bin/sh
# Runs the tests of images without the Docker engine, including those that `make test` leaves out.
set -eu
cd "$(dirname "$0")/.."
command -v skopeo >/dev/null || scripts/packages.sh skopeo
registry=$(scripts/registry.sh)
PATH=$registry:$PATH exec scripts/test.sh --run-ignored all -E 'test(/^images::|native_images/)' "$@"
