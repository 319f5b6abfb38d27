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

# dist_file PATTERN: prints the path of the file of `make dist` that matches. DIST names another directory than target/dist.
dist_file() (
    dist=$(realpath -m "${DIST:-$target/dist}")
    [ -f "$dist/SHA256SUMS" ] || stop "$dist has no packages; run: make dist"
    while read -r _ file; do
        # shellcheck disable=SC2254 # A pattern.
        case $file in $1) echo "$dist/$file" && exit ;; esac
    done <"$dist/SHA256SUMS"
    stop "$dist has no file that matches $1; run: make dist"
)

# need_deb: exports DEB, the package to test. It is that of `make dist`, unless the variable is set already.
need_deb() {
    [ -n "${DEB:-}" ] || DEB=$(dist_file '*.deb') || exit
    [ -f "$DEB" ] || stop "DEB names $DEB, which is not a file"
    DEB=$(realpath "$DEB")
    export DEB
}

# rocksdb_package PROGRAM: prints the Debian package of the shared RocksDB that the program needs, if it needs one.
rocksdb_package() {
    objdump -p "$1" | sed -n 's/^ *NEEDED *librocksdb\.so\./librocksdb/p'
}

# debian_root DIRECTORY OPTION...: runs mmdebstrap with the options, for this machine's release and from its mirrors.
debian_root() (
    root=$1
    shift
    apt-config dump Acquire >"$root.conf"
    # shellcheck disable=SC2016 # apt expands the fields.
    apt-get indextargets --format 'deb $(REPO_URI) $(RELEASE) main' 'Created-By: Packages' 'Origin: Debian' 'Component: main' |
        sort -u >"$root.list"
    mmdebstrap --quiet --aptopt="$root.conf" "$@" "$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" "$root" "$root.list"
)

# need_test_hosts: starts Docker, and builds the images of the test hosts unless they are up to date.
need_test_hosts() {
    need_root "the test hosts are containers with systemd"
    scripts/docker.sh --quiet
    tests/deploy/hosts.sh image
}

# sources_digest: prints a short hash of PROFILE, the commit, and all changes to it. Results of checks are kept under it.
sources_digest() {
    {
        echo "${PROFILE:-release}"
        git rev-parse HEAD
        git diff HEAD
        git ls-files -z --others --exclude-standard | xargs -0 -r sha256sum
    } | sha256sum | cut -c 1-12
}

# run_python FILE [ARGUMENT...]: runs a system test, which can import the package tests/rig.
run_python() {
    PYTHONPATH=$PWD/tests python3 -B -u "$@"
}
