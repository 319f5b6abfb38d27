#!/bin/sh
# Prints the directory of Keycloak, after unpacking it from Maven Central into the user's cache if it is not there.
set -eu
version=26.7.3
cache=${XDG_CACHE_HOME:-$HOME/.cache}/tepui
prefix=$cache/keycloak-$version

if [ ! -x "$prefix/bin/kc.sh" ]; then
    if ! command -v mvn >/dev/null 2>&1; then
        echo "keycloak: mvn is missing; install JDK 25 and Maven 3.10, or newer"
        exit 1
    fi
    echo "==> unpacking Keycloak $version into $prefix"
    mkdir -p "$cache"
    work=$(mktemp -d "$prefix.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    cd "$work"
    mvn --batch-mode --quiet dependency:copy "-Dartifact=org.keycloak:keycloak-quarkus-dist:$version:tar.gz" -DoutputDirectory=.
    tar -xzf ./*.tar.gz
    mv "keycloak-$version" "$prefix"
fi >&2
echo "$prefix"
