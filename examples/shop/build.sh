#!/bin/sh
# Builds the four releases of the web app as shop-web:1 to shop-web:4.
# With a prefix, such as `build.sh registry.example.com/team`, it also pushes them there.
set -eu
cd "$(dirname "$0")"
for release in 1 2 3 4; do
    image=${1:+$1/}shop-web:$release
    docker build --quiet --build-arg "RELEASE=$release" --tag "$image" web >/dev/null
    [ -z "${1:-}" ] || docker push --quiet "$image" >/dev/null
    echo "built $image"
done
