#!/bin/sh
# Prints the path of Pebble, an ACME server for tests, after building it into the user's cache if it is not there.
set -eu
version=v2.10.3
prefix=${XDG_CACHE_HOME:-$HOME/.cache}/tepui/pebble-$version

if [ ! -x "$prefix/pebble" ]; then
    echo "==> building Pebble $version into $prefix"
    # A Go from 1.21 on fetches the version that Pebble needs by itself.
    go=go
    if ! go env GOTOOLCHAIN 2>/dev/null | grep -q .; then
        micromamba create -y -q -p "$prefix/go" -c conda-forge go-nocgo
        go=$prefix/go/bin/go
    fi
    CGO_ENABLED=0 GOBIN=$prefix "$go" install "github.com/letsencrypt/pebble/v2/cmd/pebble@$version"
fi >&2
echo "$prefix/pebble"
