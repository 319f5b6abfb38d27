#!/bin/sh
# Runs the batch scripts of cases/ on Tepui and on a real Slurm, and compares their files. Then Snakemake runs a workflow.
# Requires root. TEPUI_BIN names a directory with binaries that are already built.
# The logs and files stay in target/scripts/logs. The test has its own network, PID and mount namespaces.
set -eu
cd "$(dirname "$0")/../.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
venv=$target/scripts/snakemake
requirements=tests/scripts/requirements.txt

[ "$(id -u)" = 0 ] || {
    echo "scripts: run as root, which the namespaces require" >&2
    exit 1
}
scripts/packages.sh iproute2 openmpi-bin libopenmpi-dev slurmctld slurmd slurm-client munge
if ! cmp -s "$requirements" "$venv/requirements.txt"; then
    echo "==> installing Snakemake into $venv"
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check -r "$requirements"
    cp "$requirements" "$venv/requirements.txt"
fi
if [ -z "${TEPUI_BIN:-}" ]; then
    echo "==> building the binaries"
    scripts/build-dev.sh
    TEPUI_BIN=$target/debug
fi
binaries=$(dirname "$(realpath -e "$TEPUI_BIN/tepui")")

rm -rf "$target/scripts/logs"
mkdir "$target/scripts/logs"
env -i PATH="$binaries:/usr/sbin:/usr/bin:/sbin:/bin" USER=root \
    timeout --signal KILL 900 unshare --net --mount --uts --pid --fork --kill-child --mount-proc \
    sh tests/scripts/scenarios.sh "$target/scripts" </dev/null
