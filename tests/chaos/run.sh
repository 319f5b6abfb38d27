#!/bin/sh
# Runs the fault scenarios: `run.sh [OPTION]... [SCENARIO]...`. See README.md, or `run.sh --help`.
set -eu
command -v python3 >/dev/null 2>&1 || "$(dirname "$0")/../../scripts/setup.sh" chaos
PYTHONPATH=$(realpath "$(dirname "$0")/..") PYTHONDONTWRITEBYTECODE=1 exec python3 -m chaos "$@"
