#!/bin/sh
# Prints the path of an OpenTelemetry collector for tests, after building it into the user's cache if it is not there.
set -eu
version=v0.165.0
stable_version=v1.71.0
prefix=${XDG_CACHE_HOME:-$HOME/.cache}/tepui/otel-collector-$version
modules=go.opentelemetry.io/collector

if [ ! -x "$prefix/build/collector" ]; then
    echo "==> building the OpenTelemetry collector $version into $prefix"
    # A Go from 1.21 on fetches the version that the collector needs by itself.
    if ! go env GOTOOLCHAIN 2>/dev/null | grep -q .; then
        micromamba create -y -q -p "$prefix/go" -c conda-forge go-nocgo
        PATH=$prefix/go/bin:$PATH
    fi
    export CGO_ENABLED=0
    GOBIN=$prefix go install "$modules/cmd/builder@$version"
    cat >"$prefix/builder.yaml" <<EOF
dist: {name: collector, output_path: "$prefix/build"}
receivers: [{gomod: $modules/receiver/otlpreceiver $version}]
exporters: [{gomod: $modules/exporter/debugexporter $version}]
providers:
  - gomod: $modules/confmap/provider/envprovider $stable_version
  - gomod: $modules/confmap/provider/yamlprovider $stable_version
EOF
    "$prefix/builder" --config "$prefix/builder.yaml"
fi >&2
echo "$prefix/build/collector"
