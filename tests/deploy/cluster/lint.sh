#!/bin/sh
# Checks that `make test-deploy` runs exactly the commands of docs/operate/deploy.md.
set -eu
exec python3 -B "$(dirname "$0")/test_guide.py" --compare
