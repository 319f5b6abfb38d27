#!/bin/sh
# Checks that `make test-deploy` runs exactly the commands of docs/operate/deploy.md.
set -eu
cd "$(dirname "$0")/../../.."
. scripts/lib.sh
run_python tests/deploy/cluster/test_guide.py --compare
