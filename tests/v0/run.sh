#!/bin/sh
# Runs frameworks on two unmodified v0 (libprocess) drivers against real clusters: Debian's mesos-go and PyPI's pesos.
# TEPUI_BIN names a directory with tepui-master, tepui-agent and tepui-shim that are already built.
# KEEP=1 keeps each test's logs. Arguments go to unittest, such as `MesosGo.test_leader_kill_and_agent_restart`.
set -eu
cd "$(dirname "$0")/../.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
pesos=${XDG_CACHE_HOME:-$HOME/.cache}/tepui/pesos
requirements=tests/v0/requirements.txt
gopath=/usr/share/gocode

scripts/zookeeper.sh --classpath >/dev/null
[ -d "$gopath/src/github.com/mesos/mesos-go" ] || scripts/packages.sh golang-github-mesos-mesos-go-dev
command -v go >/dev/null 2>&1 || scripts/packages.sh golang-go
echo "==> building the mesos-go framework"
GO111MODULE=off GOPATH=$gopath GOFLAGS='' GOTOOLCHAIN=local CGO_ENABLED=0 go build -o "$target/v0-framework" tests/v0/*.go

if ! cmp -s "$requirements" "$pesos/requirements.txt"; then
    echo "==> installing Python 2.7 and pesos into $pesos"
    command -v micromamba >/dev/null 2>&1 || {
        echo "v0: micromamba is missing; it installs Python 2.7 for pesos" >&2
        exit 1
    }
    rm -rf "$pesos"
    micromamba create -y -q -p "$pesos" -c conda-forge python=2.7 pip
    "$pesos/bin/python" -m pip install --quiet --disable-pip-version-check --no-deps -r "$requirements"
    cp "$requirements" "$pesos/requirements.txt"
fi
if [ -z "${TEPUI_BIN:-}" ]; then
    echo "==> building the binaries"
    scripts/build-dev.sh
    TEPUI_BIN=$target/debug
fi
TEPUI_BIN=$(realpath "$TEPUI_BIN") GO_FRAMEWORK=$target/v0-framework PESOS_PYTHON=$pesos/bin/python \
    exec python3 -Bu tests/v0/test_v0.py -v "$@"
