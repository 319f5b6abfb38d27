#!/bin/sh
# Installs a third-party client into a directory, unless it is there: `install.sh libmesos|singularity|toil|mesos-go DIRECTORY`.
set -eu
cd "$(dirname "$0")"
client=$1 prefix=$2

stop() {
    echo "clients: $*" >&2
    exit 1
}

conda() {
    command -v micromamba >/dev/null 2>&1 || stop "micromamba is missing; it installs $1 for $client"
    micromamba create -y -q -p "$prefix" -c conda-forge "$@"
}

pip() {
    PIP_ROOT_USER_ACTION=ignore PIP_NO_PYTHON_VERSION_WARNING=1 "$prefix/bin/python" -m pip --quiet --disable-pip-version-check "$@"
}

install_libmesos() {
    conda python=2.7.15 pip
    pip install --no-deps protobuf==3.17.3 six==1.17.0
    packages=$prefix/lib/python2.7/site-packages
    for name in mesos.interface mesos.scheduler; do
        # Apache published built trees without a setup.py, so pip fails after it has unpacked one.
        TMPDIR=$work pip download --no-deps --no-clean "$name===1.11.0.linux-x86_64" >"$work/log" 2>&1 || true
        cp -R "$work"/*/"$name"/usr/local/lib/python2.7/dist-packages/. "$packages" || stop "cannot download $name: $(cat "$work/log")"
    done
    # The driver links against Ubuntu 16.04's OpenSSL, curl, Subversion and APR, but calls none of them without TLS.
    nm --dynamic --undefined-only "$packages/mesos/scheduler/_scheduler.so" |
        awk '/OPENSSL| (apr|svn)_/ { sub(/@.*/, "", $2); print "void " $2 "(void) { __builtin_abort(); }" }' >"$work/unused.c"
    mkdir "$prefix/unused"
    for name in ssl.so.1.0.0 crypto.so.1.0.0 curl.so.4 svn_delta-1.so.1 svn_subr-1.so.1 apr-1.so.0; do
        cc -shared -fPIC -o "$prefix/unused/lib$name" "$work/unused.c"
    done
}

install_singularity() {
    conda openjdk=8.0.472
    mvn --quiet --batch-mode org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy \
        -Dartifact=com.hubspot:SingularityService:1.5.0:jar:shaded -Dmdep.stripVersion -DoutputDirectory="$prefix"
}

install_toil() {
    conda python=3.10 pip
    pip install --no-deps -r toil-requirements.txt
}

install_mesos_go() {
    commands=github.com/mesos/mesos-go/api/v1/cmd
    (cd mesos-go && GOTOOLCHAIN=local CGO_ENABLED=1 go build -o "$prefix/bin/" $commands/msh $commands/mwatch)
}

recipe=$(cat install.sh toil-requirements.txt mesos-go/go.mod | sha256sum)
[ "$(cat "$prefix/recipe" 2>/dev/null)" != "$recipe" ] || exit 0
echo "==> installing $client into $prefix"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
rm -rf "$prefix"
"install_$(echo "$client" | tr - _)"
echo "$recipe" >"$prefix/recipe"
