#!/bin/sh
# Runs examples/mpi with real MPICH, Open MPI and Intel MPI, from Debian and conda-forge. Requires root and micromamba.
# TEPUI_BIN names a directory with binaries that are already built.
# The logs stay in target/mpi/logs. The test has its own network, PID and mount namespaces.
set -eu
cd "$(dirname "$0")/../.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# Debian 12's MPICH often hangs in MPI_Finalize, also outside a cluster.
flavors="debian-openmpi conda-mpich conda-openmpi"

[ "$(id -u)" = 0 ] || {
    echo "mpi: run as root, which the namespaces require" >&2
    exit 1
}
scripts/packages.sh iproute2 openmpi-bin libopenmpi-dev
for flavor in $flavors; do
    prefix=$target/mpi/$flavor
    [ ! -e "$prefix/bin/mpiexec" ] || continue
    case $flavor in
    conda-*) micromamba create --yes --quiet --prefix "$prefix" --channel conda-forge "${flavor#*-}=5" ;;
    *)
        mkdir -p "$prefix/bin"
        for program in mpicc mpiexec; do
            printf '#!/bin/sh\nexec /usr/bin/%s "$@"\n' "$program.${flavor#*-}" >"$prefix/bin/$program"
            chmod +x "$prefix/bin/$program"
        done
        ;;
    esac
done
if [ "$(uname -m)" = x86_64 ] && [ ! -e "$target/mpi/impi/bin/mpiexec" ]; then
    micromamba create --yes --quiet --prefix "$target/mpi/impi" --channel conda-forge impi_rt
fi
if [ -z "${TEPUI_BIN:-}" ]; then
    echo "==> building the binaries"
    scripts/build-dev.sh
    TEPUI_BIN=$target/debug
fi
binaries=$(dirname "$(realpath -e "$TEPUI_BIN/tepui")")

rm -rf "$target/mpi/logs"
mkdir "$target/mpi/logs"
env -i PATH="$binaries:$PATH" FLAVORS="$flavors" \
    timeout --signal KILL 900 unshare --net --mount --pid --fork --kill-child --mount-proc \
    sh tests/mpi/scenarios.sh "$target/mpi" </dev/null
