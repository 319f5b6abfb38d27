#!/bin/sh
# Plants every bug of sim/mutations, one at a time, in a copy of the sources, and says how many
# seeds the simulator needs to find it and which checker does. NAMES limits it to some, SEEDS to
# how many seeds are tried. Fails if a bug is not found.
set -eu
cd "$(dirname "$0")/.."
cargo=${CARGO:-cargo}
seeds=${SEEDS:-100}
# Nothing that is built here may be taken for what is built from the sources as they are.
target=${CARGO_TARGET_DIR:-$PWD/target}/mutations
export CARGO_TARGET_DIR="$target"
# The tests are built again for each bug that names one, so build time matters most.
quick_build='--config profile.dev.package.tepui-sim.opt-level=0 --config profile.dev.debug=0'
plain=$(mktemp -d)
# A fixed place: what was built there once need not be built again.
tree=$target/tree
rm -rf "$tree" # of a run that was killed
git worktree prune
git worktree add --quiet --detach "$tree" HEAD
trap 'git worktree remove --force "$tree"; rm -rf "$plain"' EXIT
# Unoptimized, a search takes far longer than a build.
build_simulator() {
    (cd "$tree" && CARGO_INCREMENTAL=1 $cargo build --quiet -p tepui-sim \
        --config profile.dev.opt-level=1 --config 'profile.dev.lto="off"' --config profile.dev.debug=0)
}

build_simulator
cp "$target/debug/tepui-sim" "$plain/"
# Ordered by the file that they change, so that the fewest crates are built again.
names=${NAMES:-$(cd "$tree/sim/mutations" && awk 'FNR == 2 { print $0, FILENAME }' ./*.txt | sort | sed 's,.*/,,; s/\.txt$//')}
missed=
echo '| bug | seeds | checker | message |'
echo '|---|---|---|---|'
# The simulator's first line of failure. The memory limit stops a bug that allocates in a loop.
first_of() {
    prlimit --data=4000000000 "$target/debug/tepui-sim" "$@" | grep -m1 FAILED || true
}

# Runs the seed of a line "SCENARIO (seed N) FAILED: ..." or "seed N FAILED: ..." without the bug.
passes_without_bug() {
    same_run=$(echo "$1" | sed -E "s/ FAILED:.*//; s/^(.*) \(seed (.*)\)$/scenarios \1 \2/; s/^seed (.*)/run \1 $options/")
    "$plain/tepui-sim" $same_run >/dev/null
}

# The first test that fails among those of "PACKAGE FILTER".
first_failed_test() {
    (cd "$tree" && $cargo test $quick_build --tests -p "${1% *}" "${1#* }" 2>&1) |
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
    detector=$(sed -n '3s/^test: //p' "$tree/sim/mutations/$name.txt")
    if [ -n "$detector" ]; then
        found=$(first_failed_test "$detector")
        [ -n "$found" ] || missed="$missed $name"
        echo "| \`$name\` | ${found:-not found, or does not build} | $detector | |"
        continue
    fi
    if ! build_simulator 2>"$plain/errors"; then
        missed="$missed $name"
        echo "| \`$name\` | does not build | | $(grep -m1 '^error' "$plain/errors") |"
        continue
    fi
    # The kind of cluster that runs the changed code.
    case $(sed -n 2p "$tree/sim/mutations/$name.txt") in
    autoscaler/*) kind=--autoscaler ;;
    frameworks/chronos/*) kind=--jobs ;;
    frameworks/* | discovery/*) kind=--services ;;
    *) kind= ;;
    esac
    options="$kind --threads 1 --first --no-shrink"
    scenario=$(sed -n '3s/^scenario: //p' "$tree/sim/mutations/$name.txt")
    for search in ${scenario:+"scenarios $scenario 1..20"} "run 1..5 $options" "scenarios 1..2" \
        "run 6..$seeds $options" "scenarios 3..20"; do
        found=$(first_of $search)
        if [ -n "$found" ] && passes_without_bug "$found"; then break; fi
        found=
    done
    if [ -z "$found" ]; then
        missed="$missed $name"
        echo "| \`$name\` | not found in $seeds | | |"
        continue
    fi
    case $search in
    scenarios*) where='scenario ' ;;
    *) where=${kind:+$kind } ;;
    esac
    which=$(echo "$found" | sed 's/ FAILED:.*//; s/ (seed [12])//; s/^seed //')
    rest=$(echo "$found" | sed 's/.*FAILED: //')
    checker=${rest%% *}
    words=$(echo "$rest" | sed 's/^[^:]*: //' | cut -c1-90 | tr '|' '/')
    echo "| \`$name\` | $where$which | $checker | $words |"
done
[ -z "$missed" ] || {
    echo "not found:$missed" >&2
    exit 1
}
