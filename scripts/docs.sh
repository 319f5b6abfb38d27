#!/bin/sh
# Regenerates the manual's reference pages, and builds the manual as a searchable site in target/docs/site.
# Usage: scripts/docs.sh [--site]
# With --site, it only builds the site and checks its links, which compiles nothing of Tepui.
set -eu
cd "$(dirname "$0")/.."
case $* in
"") UPDATE=1 scripts/test.sh reference_is_current ;;
--site) ;;
*)
    echo "usage: scripts/docs.sh [--site]" >&2
    exit 2
    ;;
esac
mdbook=$(scripts/tool.sh mdbook)
exec python3 scripts/docs_site.py "$mdbook" "${CARGO_TARGET_DIR:-target}/docs"
