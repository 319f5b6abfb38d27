#!/bin/sh
# Applies the roles to test hosts: with a playbook for the indigo-dc roles, and in containers. Needs root and `make dist`.
# Usage: [KEEP=1] [CONSUL=PROGRAM] [IMAGES=ARCHIVE] tests/deploy/ansible/run.sh [Indigo] [Containers]
set -eu
cd "$(dirname "$0")/../../.."
[ -f target/dist/SHA256SUMS ] || { echo "test-ansible: target/dist has no packages; run: make dist" >&2; exit 1; }
CONSUL=$(tests/deploy/consul.sh)
export CONSUL
[ $# -gt 0 ] || tests/deploy/ansible/resolver.sh
scripts/test-image.sh
tests/deploy/hosts.sh image
tools=$(scripts/deploy-tools.sh ansible)
PATH=$tools:$PATH exec python3 -B -u tests/deploy/ansible/test_roles.py -v "$@"
