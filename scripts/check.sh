#!/bin/sh
# Runs the steps of CI, and then the slow suites that the changed paths need (`make check`).
# Usage: [BASE=COMMIT] [DRY_RUN=1] scripts/check.sh     (default: the changes since the upstream branch, or origin/main)
# Results are kept for each state of the sources, so a second run repeats only what failed or did not finish.
set -eu
cd "$(dirname "$0")/.."
. scripts/lib.sh

if [ -z "${BASE:-}" ]; then
    BASE=$(git rev-parse --abbrev-ref '@{upstream}' 2>/dev/null) || BASE=origin/main
    git cat-file -e "$BASE" 2>/dev/null || stop "this branch has no upstream; name the commit to compare with: make check BASE=COMMIT"
fi
selection=$(scripts/select-suites.sh "$BASE")
steps=$(xargs <.ci/steps.txt)
suites=$(echo "$selection" | cut -d ' ' -f 1)

echo "The steps of CI: $steps"
echo "The slow suites for the changes since $BASE:"
echo "${selection:-none}" | sed 's/ /, for /; s/^/  /'
[ -z "${DRY_RUN:-}" ] || exit 0
[ -z "$suites" ] || need_root "the slow suites start containers and test hosts"

# shellcheck disable=SC2086 # One argument for each step.
scripts/run-steps.sh "$target/check/$(sources_digest)" $steps
# shellcheck disable=SC2086 # One argument for each suite.
[ -z "$suites" ] || PROFILE=quick scripts/release-check.sh $suites
