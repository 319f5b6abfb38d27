#!/bin/sh
# Runs make targets in order, goes on after a failure, and prints a table of results and times.
# Usage: scripts/run-steps.sh DIRECTORY TARGET...
# DIRECTORY keeps the log and the result of each target. A target that has passed there is not run again.
set -eu
results=$1
shift
mkdir -p "$results"
trap 'exit 130' INT TERM

for step; do
    if grep -qs '^passed' "$results/$step.result"; then continue; fi
    echo "==> make $step"
    # Stays if the step is killed.
    echo "FAILED 0" >"$results/$step.result"
    started=$(date +%s)
    {
        result=passed
        make --no-print-directory "$step" </dev/null 2>&1 || result=FAILED
        echo "$result $(($(date +%s) - started))" >"$results/$step.result"
    } | tee "$results/$step.log"
done

row() {
    printf '%-16s %-6s %7s%s\n' "$1" "$2" "$3" "${4:+  $4}"
}

echo
row STEP RESULT SECONDS
total=0 overall=passed
for step; do
    read -r result seconds <"$results/$step.result"
    log=
    [ "$result" = passed ] || overall=FAILED log=$results/$step.log
    row "$step" "$result" "$seconds" "$log"
    total=$((total + seconds))
done
row total "$overall" "$total"
[ "$overall" = passed ]
