#!/bin/sh
# Plants every bug of sim/mutations, one at a time, in a copy of the sources, and says how many
# seeds the simulator needs to find it and which checker does. NAMES limits it to some, SEEDS to
# how many seeds are tried.
set -eu
cd "$(dirname "$0")/.."
cargo=${CARGO:-cargo}
seeds=${SEEDS:-25}
# Nothing that is built here may be taken for what is built from the sources as they are.
target=${CARGO_TARGET_DIR:-$PWD/target}/mutations
export CARGO_TARGET_DIR="$target"
# Quick to build: there are many of them.
fast='--config profile.dev.package.tepui-sim.opt-level=0 --config profile.dev.debug=0'
$cargo build --quiet -p tepui-sim $fast
plain=$(mktemp -d)
cp "$target/debug/tepui-sim" "$plain/"
# A fixed place: what was built there once need not be built again.
tree=$target/tree
rm -rf "$tree" # of a run that was killed
git worktree prune
git worktree add --quiet --detach "$tree" HEAD
trap 'git worktree remove --force "$tree"; rm -rf "$plain"' EXIT
names=${NAMES:-$("$plain/tepui-sim" mutations | cut -d' ' -f1)}
echo '| bug | seeds | checker | message |'
echo '|---|---|---|---|'
# The first failure of what is run.
first_of() {
    "$target/debug/tepui-sim" "$@" | grep -m1 FAILED || true
}

# The first test that fails among those of "PACKAGE FILTER".
first_failed_test() {
    (cd "$tree" && $cargo test $fast --tests -p "${1% *}" "${1#* }" 2>&1) |
        sed -n 's/^\(test .*\) \.\.\. FAILED$/\1/p' | head -n 1
}

for name in $names; do
    # Names from earlier releases.
    case $name in
    untold_end) name=terminal_status_lost ;;
    hanging_disk_keeps_office) name=stalled_leader_stays ;;
    esac
    git -C "$tree" checkout --quiet .
    "$plain/tepui-sim" mutations "$name" "$tree"
    detector=$(sed -n '3s/^test: //p' "sim/mutations/$name.txt")
    if [ -n "$detector" ]; then
        found=$(first_failed_test "$detector")
        echo "| \`$name\` | ${found:-not found, or does not build} | $detector | |"
        continue
    fi
    if ! (cd "$tree" && $cargo build --quiet -p tepui-sim $fast 2>"$plain/errors"); then
        echo "| \`$name\` | does not build | | $(grep -m1 '^error' "$plain/errors") |"
        continue
    fi
    # A few seeds, every scenario, the other seeds, and the scenarios with other seeds.
    where=
    found=$(first_of run "1..5" --threads 1 --first --no-shrink)
    if [ -z "$found" ]; then
        found=$(first_of scenarios 1..2)
        where='scenario '
    fi
    if [ -z "$found" ]; then
        found=$(first_of run "6..$seeds" --threads 1 --first --no-shrink)
        where=
    fi
    if [ -z "$found" ]; then
        found=$(first_of scenarios 3..20)
        where='scenario '
    fi
    if [ -z "$found" ]; then
        echo "| \`$name\` | not found in $seeds | | |"
        continue
    fi
    which=$(echo "$found" | sed 's/ FAILED:.*//; s/ (seed [12])//; s/^seed //')
    rest=$(echo "$found" | sed 's/.*FAILED: //')
    checker=${rest%% *}
    words=$(echo "$rest" | sed 's/^[^:]*: //' | cut -c1-90 | tr '|' '/')
    echo "| \`$name\` | $where$which | $checker | $words |"
done
