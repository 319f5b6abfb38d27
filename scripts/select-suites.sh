#!/bin/sh
# Prints the slow suites that .ci/suites.txt selects for the changes since a commit, each with a path that selects it.
# Uncommitted and untracked files count as changes.
# Usage: scripts/select-suites.sh COMMIT
set -euf
cd "$(dirname "$0")/.."
. scripts/lib.sh

[ $# = 1 ] || stop "usage: scripts/select-suites.sh COMMIT"
base=$(git merge-base "$1" HEAD) || stop "'$1' is not a commit that shares history with HEAD"

grep '^[a-z]' .ci/suites.txt | while read -r suite patterns; do
    # shellcheck disable=SC2086 # One argument for each pattern.
    set -- $patterns ':(exclude)*/README.md'
    {
        git diff --name-only --no-renames "$base" -- "$@"
        git ls-files --others --exclude-standard -- "$@"
    } | sed "s/^/$suite /"
done | awk '!selected[$1]++'
