#!/bin/sh
# Applies the Salt formula with `salt-call --local` on test hosts: one node, then a cluster. Needs `make dist`.
set -eu
cd "$(dirname "$0")/../../.."
tools=$(scripts/deploy-tools.sh salt)
tests/deploy/hosts.sh image
exec "$tools/python" tests/deploy/salt/test_hosts.py --failfast -v "$@"
