#!/bin/sh
# Checks that the backtrace of a packaged master names its functions once the symbols are unpacked, and not before.
# run.sh runs it on a test host, since it writes to /usr/lib/debug.
# Usage: symbols.sh PROGRAM_DIRECTORY SYMBOLS_ARCHIVE
set -eu
[ -f /.dockerenv ] || { echo "symbols.sh changes the host; run run.sh instead" >&2 && exit 1; }
programs=$1

# Prints the number of Tepui's functions in the backtrace of an injected panic.
count_named_frames() {
    work=$(mktemp -d)
    RUST_BACKTRACE=1 "$programs/tepui-master" --work_dir="$work/master" --port=15050 --raft_port=15052 --inject_panics >"$work/log" 2>&1 &
    master=$!
    # Rust ends a backtrace with this note.
    timeout 120 sh -c "
        until curl -fs -X POST 127.0.0.1:15050/tepui/v1/panic; do sleep 0.2; done
        until grep -q '^note: Some details are omitted' $work/log; do sleep 0.2; done
    " || { cat "$work/log" >&2 && exit 1; }
    kill "$master"
    wait "$master" || true
    grep -cE '^ +[0-9]+: .*tepui_master' "$work/log" || true
}

without=$(count_named_frames)
tar -C / -xzf "$2"
with=$(count_named_frames)
echo "a backtrace names $without of the master's functions without the symbols, and $with with them"
[ "$without" = 0 ] && [ "$with" -gt 0 ]
