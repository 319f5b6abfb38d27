#!/bin/sh
# Applies the roles to test hosts: with a playbook for the indigo-dc roles, and in containers. Needs root and `make dist`.
# Usage: [KEEP=1] [CONSUL=PROGRAM] [IMAGES=ARCHIVE] tests/deploy/ansible/run.sh [Indigo] [Containers]
set -eu
cd "$(dirname "$0")/../../.."
. scripts/lib.sh

need_deb
need_test_hosts
CONSUL=$(tests/deploy/consul.sh)
export CONSUL
[ $# -gt 0 ] || tests/deploy/ansible/resolver.sh
scripts/test-image.sh
tools=$(scripts/deploy-tools.sh ansible)
PATH=$tools:$PATH
run_python tests/deploy/ansible/test_roles.py -v "$@"
