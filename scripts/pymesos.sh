#!/bin/sh
# Creates a Python environment in the given directory with pymesos, kazoo (its ZooKeeper client), task_processing and a
# Chronos client from PyPI, and prints its interpreter. Does nothing if the environment is already complete.
set -eu
folder=$1
python=$folder/bin/python
exec 9<"$0"
flock 9 # tests come at the same time
if ! "$python" -c 'import pymesos, kazoo, chronos, task_processing.plugins.mesos' >/dev/null 2>&1; then
    rm -rf "$folder"
    # The system's Python: http-parser, which pymesos needs, does not install on 3.12 or later.
    /usr/bin/python3 -m venv "$folder" >&2 || {
        "$(dirname "$0")/packages.sh" python3-venv && /usr/bin/python3 -m venv "$folder" >&2
    }
    "$folder/bin/pip" install --quiet --disable-pip-version-check --no-deps pymesos kazoo six addict setuptools wheel \
        chronos-python httplib2 pyparsing >&2
    "$folder/bin/pip" install --quiet --disable-pip-version-check task_processing==1.4.0 requests >&2
    # The C half of http-parser does not build with newer Pythons; the package then uses
    # its Python half, which lies in the source archive.
    if ! "$folder/bin/pip" install --quiet --disable-pip-version-check http-parser >/dev/null 2>&1; then
        "$folder/bin/pip" download --quiet --disable-pip-version-check --no-deps --no-binary :all: \
            --no-build-isolation --dest "$folder/source" http-parser >&2
        tar -xzf "$folder"/source/http?parser-*.tar.gz -C "$folder/source"
        cp -r "$folder"/source/http?parser-*/http_parser "$folder"/lib/python3*/site-packages/
    fi
    "$python" -c 'import pymesos, kazoo, chronos, task_processing.plugins.mesos' >&2
fi
echo "$python"
