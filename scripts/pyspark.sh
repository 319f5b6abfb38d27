#!/bin/sh
# Downloads PySpark from PyPI once, and prints a directory that holds it in pyspark-3.5.3, and a Python with py4j in bin.
# The archive is only unpacked, because building a wheel of it takes minutes.
# Spark 3.5 is the last that runs on Mesos. It predates Python 3.12, so it gets the system's Python.
set -eu
spark=${XDG_CACHE_HOME:-$HOME/.cache}/tepui/pyspark
if [ ! -e "$spark/pyspark-3.5.3" ]; then
    rm -rf "$spark"
    /usr/bin/python3 -m venv "$spark" || { "$(dirname "$0")/packages.sh" python3-venv && /usr/bin/python3 -m venv "$spark"; }
    "$spark/bin/pip" install --quiet --disable-pip-version-check setuptools wheel py4j==0.10.9.7
    "$spark/bin/pip" download --quiet --disable-pip-version-check --no-deps --no-binary :all: \
        --no-build-isolation --dest "$spark/source" pyspark==3.5.3
    tar -xzf "$spark/source/pyspark-3.5.3.tar.gz" -C "$spark/source"
    mv "$spark/source/pyspark-3.5.3" "$spark/"
    rm -r "$spark/source"
fi >&2
echo "$spark"
