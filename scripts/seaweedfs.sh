#!/bin/sh
# Prints the path of SeaweedFS, an S3 server for tests, after installing it into the user's cache if it is not there.
set -eu
version=4.18
prefix=${XDG_CACHE_HOME:-$HOME/.cache}/tepui/seaweedfs-$version

[ -x "$prefix/bin/weed" ] || micromamba create -y -q -p "$prefix" -c conda-forge "seaweedfs=$version" >&2
echo "$prefix/bin/weed"
