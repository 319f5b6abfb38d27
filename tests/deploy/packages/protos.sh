#!/bin/sh
# Checks that an installation has the current .proto files of every public API, and all that they import.
# Usage: tests/deploy/packages/protos.sh PREFIX
set -eu
installed=$(realpath "$1")/share/tepui/proto
cd "$(dirname "$0")/../../../proto/proto"

stop() {
    echo "packages: $*" >&2
    exit 1
}

# The public files are those that name a Go package; a test of the proto crate ensures that.
public=$(grep -rl '^option go_package' .) || stop "found no public .proto file"
for file in $public; do
    cmp -s "$file" "$installed/$file" || stop "$installed/${file#./} is missing or out of date"
    sed -n '/^import "google/d; s/^import "\(.*\)";$/\1/p' "$file" | while read -r import; do
        [ -f "$installed/$import" ] || stop "$installed lacks $import, which ${file#./} imports"
    done
done
