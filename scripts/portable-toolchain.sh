#!/bin/sh
# Prepares a C toolchain that links against glibc 2.17, and a static RocksDB built with it. Prints
# the directory, whose bin/portable-cc is the compiler and linker. Both are cached between builds.
set -eu
cd "$(dirname "$0")/.."
. scripts/lib.sh

machine=$(uname -m)
case $machine in
x86_64) platform=linux-64 ;;
aarch64) platform=linux-aarch64 ;;
*) stop "there is no toolchain for $machine; use make install" ;;
esac
# The crate carries the sources of RocksDB 7.9.2 and Snappy, and Cargo verifies its checksum.
sources_crate=0.10.0
# Change the number when the compiler or RocksDB would come out differently.
prefix=${XDG_CACHE_HOME:-$HOME/.cache}/tepui/portable-1
tools=$prefix/bin/$machine-conda-linux-gnu

install_compiler() {
    command -v micromamba >/dev/null 2>&1 ||
        stop "micromamba is missing; install it (https://mamba.readthedocs.io), or use make install"
    echo "==> installing a compiler for glibc 2.17 in $prefix"
    rm -rf "$prefix"
    # RocksDB 7.9.2 is C++17, and predates the stricter headers of GCC 13.
    micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge \
        "sysroot_$platform=2.17" "gxx_$platform=12"
    # The compiler would add its own directory to the library search path of every program.
    sed -i "s| *-rpath $prefix/lib||g" "$prefix"/lib/gcc/*/*/*specs
    mkdir "$prefix/static"
    # Skips the static destructors of C++ at exit. glibc 2.17 would run them twice in a program that
    # is started as an argument of its loader.
    echo '__attribute__((visibility("hidden"))) int __cxa_atexit(void *f, void *a, void *d) { return 0; }' |
        "$tools-gcc" -x c -c -fPIC -fno-builtin -o "$prefix/static/no-destructors.o" -
    # Linker scripts that resolve -lrocksdb and -lgcc_s to static libraries.
    echo 'GROUP(no-destructors.o -l:librocksdb.a -l:libstdc++.a -lm -lpthread -ldl)' >"$prefix/static/librocksdb.so"
    echo 'GROUP(-lgcc_eh -lgcc)' >"$prefix/static/libgcc_s.so"
}

# Replaces the file in one step, because another build may be running it.
write_wrapper() {
    cat >"$prefix/bin/portable-cc.new" <<END
#!/bin/sh
# Each crate has its own copy of generic code, and lld can keep one of those that are identical.
case " \$* " in *" -fuse-ld=lld "*) set -- "\$@" -Wl,--icf=all ;; esac
# A backtrace finds the symbols of a stripped program by its build ID.
exec "$tools-gcc" -L"$prefix/static" -Wl,--build-id=sha1 "\$@"
END
    chmod +x "$prefix/bin/portable-cc.new"
    mv "$prefix/bin/portable-cc.new" "$prefix/bin/portable-cc"
}

# Unpacks the sources into the current directory.
fetch_sources() {
    printf '%s\n' '[package]' 'name = "sources"' 'edition = "2021"' '[lib]' 'path = "/dev/null"' '[dependencies]' \
        "librocksdb-sys = { version = \"=$sources_crate\", default-features = false }" '[workspace]' >Cargo.toml
    "${CARGO:-cargo}" vendor --quiet vendor >/dev/null
    mv vendor/librocksdb-sys/* .
}

build_rocksdb() {
    echo "==> building RocksDB (once; takes several minutes)"
    fetch_sources
    # Most compile time goes into headers, so forty files are compiled as one.
    grep -vE '^(util/build_version|util/crc32c)\.cc$|^$' rocksdb_lib_sources.txt |
        sed 's/.*/#include "&"/' | split --lines=40 --additional-suffix=.cc - unity-
    set -- -c -std=c++17 -O2 -fPIC -ffunction-sections -fdata-sections -fno-builtin-memcmp -w \
        -I. -Irocksdb -Irocksdb/include -Irocksdb/third-party/gtest-1.8.1/fused-src -Isnappy \
        -DNDEBUG -DSNAPPY -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX \
        -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT -DROCKSDB_MALLOC_USABLE_SIZE \
        -DROCKSDB_PTHREAD_ADAPTIVE_MUTEX -DROCKSDB_SCHED_GETCPU_PRESENT -DHAVE_UINT128_EXTENSION
    # This file checks at run time whether the CPU has the instructions.
    instructions=""
    [ "$machine" != x86_64 ] || instructions="-msse4.2 -mpclmul -DHAVE_SSE42 -DHAVE_PCLMUL"
    # shellcheck disable=SC2086 # One argument for each option.
    "$tools-g++" "$@" $instructions rocksdb/util/crc32c.cc
    printf '%s\n' unity-*.cc build_version.cc snappy/snappy.cc snappy/snappy-sinksource.cc |
        xargs -n 1 -P "$(nproc)" "$tools-g++" "$@"
    "$tools-ar" rcs librocksdb.a ./*.o
    mv librocksdb.a "$prefix/static/"
}

mkdir -p "$(dirname "$prefix")"
exec 9>"$prefix.lock"
flock 9
if [ ! -f "$prefix/static/librocksdb.a" ]; then
    scratch=$(mktemp -d)
    trap 'rm -rf "$scratch"' EXIT
    trap 'exit 130' INT TERM
    (
        install_compiler
        cd "$scratch"
        build_rocksdb
    ) >&2
fi
write_wrapper
echo "$prefix"
