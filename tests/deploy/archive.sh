#!/bin/sh
# Destroys test hosts, and recovers their logs and data from the archive (`make test-archive-hosts`). Needs root and `make dist`.
# Usage: [KEEP=1] [DEB=FILE] tests/deploy/archive.sh
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

need_deb
need_test_hosts
registry=$(scripts/registry.sh)/docker-registry
images=$(tests/manual/images.sh)
seaweedfs=$(scripts/seaweedfs.sh)
run_python tests/deploy/cluster/test_archive.py "$registry" "$images" "$seaweedfs"
