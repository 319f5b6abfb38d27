#!/bin/sh
# Installs a program into a directory, unless it is there: `install.sh spark|hadoop|dask DIRECTORY`.
set -eu
cd "$(dirname "$0")"
program=$1 prefix=$2

# Tasks run as `nobody`, who may be unable to read a Python other than the system's.
pip() {
    environment=$1
    shift
    [ -d "$environment" ] || /usr/bin/python3 -m venv "$environment"
    "$environment/bin/pip" --quiet --disable-pip-version-check "$@"
}

# PyPI's archive, laid out like Apache's. It is only unpacked, because building a wheel of it takes minutes.
install_spark() {
    pip "$work/venv" install setuptools wheel
    pip "$work/venv" download --no-deps --no-binary :all: --no-build-isolation --dest "$work" pyspark==4.3.0
    tar -xzf "$work"/pyspark-*.tar.gz -C "$work" --strip-components 1 --no-same-owner
    mkdir -p "$prefix/python"
    mv "$work/deps/bin" "$work/deps/jars" "$prefix"
    mv "$work/lib" "$prefix/python"
}

install_hadoop() {
    cp pom.xml "$work"
    mvn --quiet --batch-mode --file "$work/pom.xml" org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies \
        -DoutputDirectory="$prefix/jars"
    (cd "$prefix" && jar -xf jars/*-tests.jar webapps && rm jars/*-tests.jar)
}

install_dask() {
    pip "$prefix" install distributed==2027.1.0
}

recipe=$(cat install.sh pom.xml | sha256sum)
[ "$(cat "$prefix/recipe" 2>/dev/null)" != "$recipe" ] || exit 0
echo "==> installing $program into $prefix"
umask 022
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
rm -rf "$prefix"
"install_$program"
echo "$recipe" >"$prefix/recipe"
