#!/bin/sh
# Runs the Ansible steps of the TOSCA and Heat templates on test hosts, and then a task. Needs `make dist`.
set -eu
cd "$(dirname "$0")/../../.."
tools=$(scripts/deploy-tools.sh tosca)
ANSIBLE_BIN=$(scripts/deploy-tools.sh ansible)
CONSUL=${CONSUL:-$(command -v consul || echo "$PWD/target/consul/bin/consul")}
[ -x "$CONSUL" ] || micromamba create -qy -p "$PWD/target/consul" -c conda-forge consul
export ANSIBLE_BIN CONSUL
tests/deploy/hosts.sh image
exec "$tools/python" -B tests/deploy/templates/test_hosts.py --failfast -v "$@"
