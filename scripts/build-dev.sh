#!/bin/sh
# Builds the programs that tests start into target/debug. Arguments go to `cargo build`.
# Every suite builds through this script: a narrower choice of packages would change the features of dependencies,
# and compile them again.
exec "$(dirname "$0")/build.sh" --workspace --bins --examples "$@"
