#!/bin/sh
# Renders the Salt formula with plain Jinja and YAML, because Salt itself takes minutes to install.
set -eu
cd "$(dirname "$0")/../../.."
tools=$(scripts/deploy-tools.sh tosca)
exec "$tools/python" tests/deploy/salt/test_states.py
