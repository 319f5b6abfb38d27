# shellcheck shell=sh
# Functions that the build and test scripts share. A script changes to the checkout's root, and then runs:
#   . scripts/lib.sh
# Messages start with the script's path in the checkout.

# Cargo's target directory, as an absolute path.
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")

# stop MESSAGE: ends the script with an error.
stop() {
    echo "${0#"$PWD"/}: $*" >&2
    exit 1
}

# need_root REASON: stops unless root runs the script.
need_root() {
    [ "$(id -u)" = 0 ] || stop "$1; run it as root"
}

# need_program PROGRAM [PACKAGE...]: installs Debian packages, by default the one of that name, if the program is missing.
need_program() {
    command -v "$1" >/dev/null 2>&1 && return
    [ $# = 1 ] || shift
    scripts/packages.sh "$@"
}

# dist_file SUFFIX: prints the path of the file of `make dist` that ends so. DIST names another directory than target/dist.
dist_file() (
    dist=$(realpath -m "${DIST:-$target/dist}")
    [ -f "$dist/SHA256SUMS" ] || stop "$dist has no packages; run: make dist"
    while read -r _ file; do
        case $file in *"$1") echo "$dist/$file" && exit ;; esac
    done <"$dist/SHA256SUMS"
    stop "$dist has no file that ends with $1; run: make dist"
)

# need_deb: exports DEB, the package to test. It is that of `make dist`, unless the variable is set already.
need_deb() {
    [ -n "${DEB:-}" ] || DEB=$(dist_file .deb) || exit
    [ -f "$DEB" ] || stop "DEB names $DEB, which is not a file"
    DEB=$(realpath "$DEB")
    export DEB
}

# rocksdb_package PROGRAM: prints the Debian package of the shared RocksDB that the program needs, if it needs one.
rocksdb_package() {
    objdump -p "$1" | sed -n 's/^ *NEEDED *librocksdb\.so\./librocksdb/p'
}

# need_test_hosts: starts Docker, and builds the images of the test hosts unless they are up to date.
need_test_hosts() {
    need_root "the test hosts are containers with systemd"
    scripts/docker.sh --quiet
    tests/deploy/hosts.sh image
}

# run_python FILE [ARGUMENT...]: runs a system test, which can import the package tests/rig.
run_python() {
    PYTHONPATH=$PWD/tests python3 -B -u "$@"
}
