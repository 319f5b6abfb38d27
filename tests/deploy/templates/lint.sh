#!/bin/sh
# Validates the TOSCA and Heat templates with tosca-parser and Heat's engine code. Starts no service.
set -eu
cd "$(dirname "$0")/../../.."
tools=$(scripts/deploy-tools.sh tosca)
exec "$tools/python" -B tests/deploy/templates/test_templates.py
