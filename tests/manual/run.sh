#!/bin/sh
# Runs the examples of the manual on test hosts (`make test-manual`). Needs root and `make dist`.
# Usage: [KEEP=1] [DEB=FILE] tests/manual/run.sh [--variant=bare|docker]... [--soak=MINUTES] [PAGE...]     (default: everything)
# With --check alone, it only checks that every example is run or marked, and needs no hosts (`make lint-manual`).
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

if [ "$*" = --check ]; then
    run_python -m unittest --quiet manual.test_pages
    run_python -m manual --check
    exit
fi
run_python -m manual --check "$@"
need_deb
need_test_hosts
need_program rclone
REGISTRY_PROGRAM=$(scripts/registry.sh)/docker-registry
REGISTRY_DATA=$(tests/manual/images.sh)
PEBBLE_PROGRAM=$(scripts/pebble.sh)
case $* in *--soak*)
    need_program gnuplot gnuplot-nox
    SEAWEEDFS=$(scripts/seaweedfs.sh)
    export SEAWEEDFS
    ;;
esac
LOGS=$target/manual/logs
FAKE_NVML=$target/manual/libfake_nvml.so
mkdir -p "$LOGS"
rustc --edition 2024 --crate-type cdylib -o "$FAKE_NVML" tests/examples/fake_nvml.rs
export FAKE_NVML REGISTRY_PROGRAM REGISTRY_DATA PEBBLE_PROGRAM LOGS
run_python -m manual "$@"
